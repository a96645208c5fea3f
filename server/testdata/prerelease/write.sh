#!/usr/bin/env bash
# Writes e86f66c4.zip, with the files of a secure cluster of that commit: write.sh BINARY_OF_THAT_COMMIT
# It needs Linux, curl and python3, and ports 7300 to 7302 and 7380 on 127.0.0.1 to 127.0.0.3. The keys are only for tests.
set -euo pipefail
muster=$(realpath "$1")
archive=$(realpath "$(dirname "$0")")/e86f66c4.zip
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; rm -rf "$work"' EXIT
cd "$work"
mkdir files
cd files
declare -A pid

start() {
	"$muster" server --node-id "n$1" --data-dir "n$1" --tls-dir "pki/n$1" --bootstrap-expect 3 --join 127.0.0.1:7302,127.0.0.2:7302 \
		--http-addr "127.0.0.$1:7300" --peer-addr "127.0.0.$1:7301" --gossip-addr "127.0.0.$1:7302" \
		--snapshot-threshold 20 --trailing-logs 100 2>>"../n$1.log" &
	pid[n$1]=$!
}

stop() {
	kill "${pid[$1]}"
	wait "${pid[$1]}"
}

register() {
	"$muster" register "$1" --id "$2" --address 127.0.0.9 --port "${@:3}"
}

# await TEXT ARGUMENT... waits until the output of a command has a text.
await() {
	for _ in {1..120}; do
		if [[ $("$muster" "${@:2}" 2>&1) == *"$1"* ]]; then
			return
		fi
		sleep 1
	done
	echo "muster ${*:2} does not print '$1'" >&2
	return 1
}

"$muster" tls init --dir pki --node n1=127.0.0.1 --node n2=127.0.0.2 --node n3=127.0.0.3
export MUSTER_ADDR=https://127.0.0.3:7300 MUSTER_TLS_DIR=$PWD/pki/operator
start 1 && start 2 && start 3
await leader cluster
"$muster" token create shop --service shop --read '*' >shop.token

# Each kind of history record.
MUSTER_TLS_DIR='' "$muster" register shop --id s1 --address 127.0.0.9 --port 80 --token-file shop.token --ca-file pki/ca.crt
register payments p1 80 --meta version=1 --tag blue
register payments p1 81 --meta version=1 --meta rack=a --tag green --weight 5 --zone west
"$muster" health payments p1 unhealthy --output 'disk full'
"$muster" health payments p1 healthy
register payments p2 82 --meta version=1
"$muster" maintenance payments p2 on --reason 'new kernel'
register gone g1 83 --ttl 1s --deregister-after 1m
register checked c1 84 --check-tcp
"$muster" run crashing --address 127.0.0.1 --port 85 --id x1 --watch-port=false -- sh -c 'sleep 2; exit 3' || true
printf 'timeout: 3s\nretries: 0\nsplit: {"1": 90.5}\nroutes: [{prefix: /a, idempotent: true}]\n' | "$muster" policy shop -f -
"$muster" allow payments shop 'billing*'
"$muster" enforce payments on --force
"$muster" split deleted 1=5
"$muster" policy deleted --delete
"$muster" rollout payments 2 --detach
register payments p3 86 --meta version=2
"$muster" rollout payments --abort

"$muster" proxy --listen 127.0.0.1:7380 --caller web 2>../proxy.log &
pid[proxy]=$!
sleep 1
curl --silent --output /dev/null --rate 10/s --proxy 127.0.0.1:7380 'http://shop/[1-400]' >/dev/null || true
stop proxy
await lease_reaped why gone g1 -o json

# n1 misses the last writes, so its checkpoint has a lower index.
stop n1
for n in 1 2 3; do
	register late "l$n" "9$n"
done
"$muster" snapshot save backup.snapshot
for service in payments shop late checked; do
	"$muster" discover "$service" --status any -o json >"$service.json"
done
sleep 1
stop n2
stop n3
cp -r . ../archive

# A node whose checkpoint lacks its last write.
start 2 && start 3
await l3 discover late --consistent
register late l4 94
kill -KILL "${pid[n2]}"
wait "${pid[n2]}" || true
stop n3
cp -r n2 ../archive/killed

cd ../archive
date -u +%Y-%m-%dT%H:%M:%SZ >stopped-at
rm -f "$archive"
python3 -m zipfile --create "$archive" ./*
