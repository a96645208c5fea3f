#!/usr/bin/env bash
# Runs each fuzz test for the given time, by default 10s.
#
# A failing input is saved in testdata/fuzz of the package, where go test uses it from then on. Commit it with the fix.
#
# By default, Go spends up to a minute on shortening each input that reaches new code. A short run would do little else.
set -euo pipefail
cd "$(dirname "$0")/.."

for file in $(grep -rl --include='*_test.go' '^func Fuzz' .); do
	for target in $(sed -n 's/^func \(Fuzz[A-Za-z0-9_]*\)(.*/\1/p' "$file"); do
		echo "== $target in $(dirname "$file")"
		go -C "$(dirname "$file")" test -run '^$' -fuzz "^$target\$" -fuzztime "${1:-10s}" -fuzzminimizetime 10x
	done
done
