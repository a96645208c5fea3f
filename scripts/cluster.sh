#!/usr/bin/env bash
# Runs a cluster of three real processes on this machine, on the same ports as 'muster dev'.
#
#   scripts/cluster.sh [DIR]
#
# Node n1 stores its data in DIR/n1, its log in DIR/n1.log and its process id in DIR/n1.pid, and the others likewise. Without
# DIR, the script uses a temporary directory and deletes it at the end. If a node exits, the script prints the command that
# restarts it. Ctrl-C stops all nodes.
#
# MUSTER is the path of the binary, if it should not be built. MUSTER_PORT is the first port, by default 7300.
set -euo pipefail

if (($# > 1)) || [[ ${1:-} == -* ]]; then
	echo "usage: scripts/cluster.sh [DIR]" >&2
	exit 2
fi

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
muster=${MUSTER:-}
port=${MUSTER_PORT:-7300}
unset MUSTER MUSTER_PORT # The nodes would read them as settings.
dir=${1:-}
scratch=$(mktemp -d "${TMPDIR:-/tmp}/muster-cluster-XXXXXX")
dir=${dir:-$scratch}
mkdir -p "$dir"
node_of=() command_of=() # by process id

# stop stops the nodes that this script has started, and waits until they have exited.
# shellcheck disable=SC2317 # The traps call it.
stop() {
	trap - EXIT INT TERM
	if ((${#node_of[@]} > 0)); then
		kill -TERM "${!node_of[@]}" 2>/dev/null || true
		wait "${!node_of[@]}" || true
	fi
	rm -rf "$scratch"
}
trap stop EXIT
trap 'exit 0' INT TERM

if [[ -z $muster ]]; then
	muster=$scratch/muster
	(cd "$root" && go build -o "$muster" ./cmd/muster)
fi

join=127.0.0.1:$((port + 2)),127.0.0.1:$((port + 12)),127.0.0.1:$((port + 22))
for i in 1 2 3; do
	base=$((port - 10 + 10 * i))
	command=("$muster" server --node-id "n$i" --data-dir "$dir/n$i"
		--http-addr "127.0.0.1:$base" --peer-addr "127.0.0.1:$((base + 1))" --gossip-addr "127.0.0.1:$((base + 2))"
		--join "$join" --bootstrap-expect 3)
	# With a process group of its own, the node does not receive Ctrl-C directly.
	set -m
	"${command[@]}" >>"$dir/n$i.log" 2>&1 &
	set +m
	node_of[$!]=n$i
	command_of[$!]=${command[*]}
	echo $! >"$dir/n$i.pid"
	echo "n$i  pid $!  http://127.0.0.1:$base  log $dir/n$i.log"
done
echo "The dashboard is at http://127.0.0.1:$port/ui/"
echo "Press Ctrl-C to stop all nodes."

# The bash of macOS has no wait -n.
while ((${#node_of[@]} > 0)); do
	sleep 0.2
	for pid in "${!node_of[@]}"; do
		kill -0 "$pid" 2>/dev/null && continue
		status=0
		wait "$pid" || status=$?
		echo "${node_of[pid]} has exited with status $status; last line of its log:"
		tail -n 1 "$dir/${node_of[pid]}.log"
		echo "restart it with: ${command_of[pid]}"
		unset "node_of[pid]"
	done
done
echo "all nodes have exited" >&2
exit 1
