#!/usr/bin/env bash
# Records 'muster demo' while a bad version is rolled back, and writes an animated SVG. 'make recording' runs it.
#
#   record-demo.sh MUSTER OUTPUT
#
# tmux presses the keys, asciinema records, and svg-term draws. The script changes only the timing of the recording, and leaves
# out the exit of the demo. Without a rollback, it fails and keeps the old OUTPUT.
set -euo pipefail
muster=${1:?usage: record-demo.sh MUSTER OUTPUT}
output=${2:?usage: record-demo.sh MUSTER OUTPUT}

speed=2 # The README names the speed.
hold=4  # seconds for which the last frame stays
columns=94
rows=17

svg_term=(npx --yes --prefer-offline --ignore-scripts svg-term-cli@2.1.1)
"${svg_term[@]}" --help >/dev/null # If the download fails, it does so before the recording.

scratch=$(mktemp -d)
terminal() { tmux -u -f /dev/null -S "$scratch/socket" "$@"; }

# quit ends the demo, which stops its nodes. asciinema and tmux end with it.
quit() {
	terminal send-keys q 2>/dev/null || return 0
	for _ in {1..100}; do
		terminal has-session 2>/dev/null || return 0
		sleep 0.2
	done
	terminal kill-server
}
trap 'quit; rm -rf "$scratch"' EXIT

# await TEXT waits for about a minute until the screen shows a text.
await() {
	local screen
	for _ in {1..300}; do
		screen=$(terminal capture-pane -p) || break
		[[ $screen != *"$1"* ]] || return 0
		sleep 0.2
	done
	printf 'The demo did not show "%s":\n%s\n' "$1" "$screen" >&2
	exit 1
}

unset NO_COLOR
terminal new-session -d -x $columns -y $rows asciinema rec --quiet --command "$(printf %q "$muster") demo" "$scratch/real.cast"
await '3 of 3 nodes'
sleep 4 # A viewer reads the first screen.
terminal send-keys b
await 'was rolled back'
await 'Stopped the instances'
await ' 0% failing'
sleep 2
quit

# The first line of the file is its header. Each further line is [SECONDS, "o", TEXT].
jq --compact-output --slurp --argjson speed $speed --argjson hold $hold '
	.[0], (
		.[1:]
		| .[:map(.[2] | contains("Stopped after")) | index(true)]
		| map(.[0] /= $speed)
		| .[], [last[0] + $hold, "o", ""]
	)' "$scratch/real.cast" >"$scratch/fast.cast"
"${svg_term[@]}" --in "$scratch/fast.cast" --out "$scratch/demo.svg" --no-cursor --padding 12
mv "$scratch/demo.svg" "$output"
