#!/usr/bin/env bash
# Times the first minutes of a new user. It clones the last commit and runs the commands of the README's quick start.
#
#   scripts/first-minutes.sh [cold|warm]
#
# With cold, the default, the build cache and the module cache are empty, so the time includes the downloads. With warm, the
# script uses your caches. The exit status is 1 if a step fails or exceeds its limit.
set -euo pipefail

answer_limit=180 total_limit=600 # seconds since the start
cache=${1:-cold}
if (($# > 1)) || [[ $cache != cold && $cache != warm ]]; then
	echo "usage: scripts/first-minutes.sh [cold|warm]" >&2
	exit 2
fi

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
scratch=$(mktemp -d "${TMPDIR:-/tmp}/muster-first-minutes-XXXXXX")
demo='' status=0

cleanup() {
	if [[ -n $demo ]]; then
		kill "$demo" 2>/dev/null || true
		wait "$demo" || true
	fi
	chmod -R u+w "$scratch" # The module cache is read-only.
	rm -rf "$scratch"
}
trap cleanup EXIT

# step NAME LIMIT COMMAND... runs a command and prints the time since the start.
step() {
	local name=$1 limit=$2 result=ok
	shift 2
	if ! "$@" >"$scratch/step.log" 2>&1; then
		result=FAILED status=1
		cat "$scratch/step.log" >&2
	elif ((SECONDS > limit)); then
		result='TOO SLOW' status=1
	fi
	printf '%-32s %4d s   limit %d s   %s\n' "$name" "$SECONDS" "$limit" "$result"
}

# readme PATTERN prints the first command in the quick start that begins with the pattern.
readme() {
	sed -n '/^## Quick start/,/^## /p' README.md | grep "^$1" | sed -n 1p || {
		echo "the quick start of README.md has no command that begins with '$1'" >&2
		return 1
	}
}

# demo_prints TEXT waits until the demo has printed the text.
demo_prints() {
	while kill -0 "$demo" 2>/dev/null && ((SECONDS <= total_limit)) && ! grep -q "$1" "$scratch/demo.log"; do
		sleep 0.1
	done
	cat "$scratch/demo.log"
	grep -q "$1" "$scratch/demo.log"
}

first_answer() { bash -c "${discover//http:\/\/127.0.0.1:7300/$MUSTER_ADDR}" | grep '"status":"healthy"'; }

dashboard() { curl -sSf --max-time 10 "$MUSTER_ADDR/ui/" | grep -i '<!doctype html'; }

kill_leader() {
	echo k >&3 && demo_prints 'is the new leader' && demo_prints 'is back' && echo q >&3 && demo_prints 'calls; 0 failed'
}

if [[ $cache == cold ]]; then
	export GOCACHE=$scratch/build-cache GOMODCACHE=$scratch/module-cache
fi
SECONDS=0
git -c advice.detachedHead=false clone --quiet "$root" "$scratch/muster"
cd "$scratch/muster"
build=$(readme 'go build')
start=$(readme 'bin/muster demo')
discover=$(readme 'curl')
doctor=$(readme 'bin/muster doctor')

step "build ($cache caches)" $answer_limit bash -c "$build"
mkfifo "$scratch/keys"
exec 3<>"$scratch/keys"
bash -c "exec $start" <&3 >"$scratch/demo.log" 2>&1 &
demo=$!
step 'demo running' $answer_limit demo_prints 'q quit'
MUSTER_ADDR=$(grep -o -m 1 'http://[0-9.:]*' "$scratch/demo.log") # The demo uses other ports if the default ones are in use.
export MUSTER_ADDR
step 'first answer' $answer_limit first_answer
step 'dashboard served' $total_limit dashboard
step 'doctor finds no failure' $total_limit bash -c "$doctor"
step 'leader killed, no failed call' $total_limit kill_leader
((status == 0))
