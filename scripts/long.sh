#!/usr/bin/env bash
# Runs one of the long tests or measurements. docs/explanation/testing.md describes them.
set -euo pipefail
cd "$(dirname "$0")/.."
export CGO_ENABLED=0

usage() {
	cat <<'END'
Usage: [VARIABLE=VALUE ...] scripts/long.sh NAME

The variables set the size of a run. The list shows their defaults. Example: FAULTS=10 scripts/long.sh faults

Tests:
  faults          kill, pause and restart nodes and cut their power under load: FAULTS=300 times each, LEASE_COUNT=10000
  simulate        simulate clusters with random faults in virtual time: SIMULATE=2700 seconds of real time
  soak            run a secure cluster with services, rollouts and faults, and check that nothing grows: SOAK=90 minutes
  mesh            restart and kill instances and the registry, and count the failed calls of the SDK: INSTANCES=20
  releases        roll out good, failing and slow versions under load; kill the leader or all nodes in each step
  recipes         run the recipes of the release guide at the default timeouts of Muster and of each tool; needs root
  rollouts        simulate the verdicts of muster rollout: ROLLOUTS=1000 in each scenario
  deploys         simulate deploys with random callers and faults, and count the false claims: DEPLOYS=10000
  health-checks   test health checks under faults, and measure their cost: CHECKS=300 seconds each, TARGETS=10000
  corruption      flip bits in the files of a stopped node, or truncate them: CORRUPTIONS=300
  watch-replay    compare watchers with the log in random schedules: REPLAYS=10000
  leases          test random schedules of heartbeats, expiries and faults: LEASES=1000000
  clocks          change the wall clocks of running nodes; rebuilds the standard library: CLOCKS=3 times each
  doctor          check that muster doctor finds each kind of fault; needs root and rebuilds the standard library
  stale-reads     pause leaders that have weaker read checks, and count stale reads: FAULTS=300 times each
  slow-followers  find tests that fail if followers apply entries late, as on a busy machine
  dashboard       test and measure the dashboard in Chromium, and save screenshots in bin/screenshots

Measurements, which need an idle machine:
  latency         check the limits of latencies and rates with real processes
  memory          measure how much memory a node needs
  flood           flood a node from one client, and measure another client: BENCH=. selects the floods
  reconnect       measure how clients return after the whole registry was unavailable: CLIENTS=10000
  balancing       compare the load balancing strategies with 40 processes: BALANCING=25 seconds in each scenario
  secure          compare a secure cluster with an insecure one: ROUNDS=3, ROWS='^(register|discover)'
  consul          compare the CPU time of Consul's API and of DNS with the consul in PATH: ROUNDS=2, ROWS=.
END
}

# long_test MODULE TIMEOUT ARGUMENTS... runs tests without Go's cache of results.
long_test() {
	go -C "$1" test -count=1 -v -timeout "$2" "${@:3}"
}

# compare_clusters FLAGS... builds and runs test/bench/registries. BENCHFLAGS adds flags.
compare_clusters() {
	make bench-binaries
	# shellcheck disable=SC2086 # BENCHFLAGS is a list.
	bin/bench/registries "$@" ${BENCHFLAGS:-}
}

case "${1:-help}" in
faults)
	MUSTER_FAULTS=${FAULTS:-300} MUSTER_LEASE_COUNT=${LEASE_COUNT:-10000} long_test test 6h ./faults
	;;
simulate)
	mkdir -p bin
	MUSTER_SIMULATE_SECONDS=${SIMULATE:-2700} long_test test 24h -artifacts -outputdir "$PWD/bin" ./simulation
	;;
soak)
	mkdir -p bin
	MUSTER_SOAK_MINUTES=${SOAK:-90} long_test test 0 -artifacts -outputdir "$PWD/bin" ./soak
	;;
releases)
	MUSTER_ROLLOUTS=1 long_test test 1h -parallel 3 -run TestRollout ./mesh
	;;
recipes)
	MUSTER_DEFAULT_TIMEOUTS=1 make recipes
	;;
rollouts)
	MUSTER_SIMULATED_ROLLOUTS=${ROLLOUTS:-1000} long_test . 2h -run TestSimulation ./node/rollout
	;;
deploys)
	GOGC=400 MUSTER_DEPLOYS=${DEPLOYS:-10000} long_test test 3h ./deploys
	;;
mesh)
	MUSTER_MESH=${INSTANCES:-20} long_test test 1h -bench . ./mesh
	;;
health-checks)
	MUSTER_CHECKS_SECONDS=${CHECKS:-300} MUSTER_CHECKS_TARGETS=${TARGETS:-10000} long_test test 6h -bench . ./healthchecks
	;;
corruption)
	MUSTER_CORRUPTIONS=${CORRUPTIONS:-300} long_test . 2h -run RandomCorruption ./server
	;;
watch-replay)
	MUSTER_WATCH_REPLAYS=${REPLAYS:-10000} long_test test 2h ./watchreplay
	;;
leases)
	MUSTER_LEASES=${LEASES:-1000000} long_test . 2h -run 'Heartbeat|Rule' ./health/lease
	;;
clocks)
	MUSTER_CLOCKS=${CLOCKS:-3} long_test test 2h -run Clock ./faults
	;;
doctor)
	MUSTER_DOCTOR=1 long_test test 1h -run Doctor ./faults
	;;
stale-reads)
	MUSTER_STALE_READS=${FAULTS:-300} long_test test 7h -run StaleReads ./mutants
	;;
slow-followers)
	MUSTER_SLOW_FOLLOWERS=1 long_test test 1h -run SlowFollowers ./mutants
	;;
dashboard)
	mkdir -p bin/screenshots
	MUSTER_SCREENSHOTS=$PWD/bin/screenshots long_test test 30m -bench . -benchtime 10x ./dashboard
	;;
latency)
	go -C test test -p 1 -run '^$' -bench 'Adaptive|Recovery' -benchtime 1x ./balancing ./integration ./mesh
	;;
memory)
	go -C test test -run '^$' -bench Memory -benchtime 5x -timeout 1h ./integration
	;;
flood)
	go -C test test -run '^$' -bench "Flood/${BENCH:-.}" -benchtime 1x -timeout 1h ./integration
	;;
reconnect)
	MUSTER_RECONNECT=${CLIENTS:-10000} long_test test 2h ./reconnect
	;;
balancing)
	MUSTER_BALANCING=${BALANCING:-25} long_test test 2h -run '^$' -bench AllStrategies ./balancing
	;;
secure)
	compare_clusters -systems '^(secure|muster)$' -rows "${ROWS:-^(register|discover)}" -rounds "${ROUNDS:-3}"
	;;
consul)
	compare_clusters -consul-api -rows "${ROWS:-.}" -rounds "${ROUNDS:-2}"
	;;
help | -h | --help)
	usage
	;;
*)
	echo "unknown name '$1'; scripts/long.sh without a name lists them" >&2
	exit 2
	;;
esac
