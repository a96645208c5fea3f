#!/bin/sh
# Runs the tests of `make test`, and lists the slowest packages. The arguments are flags of `go test`. With -v, the script also lists
# the tests that took more than two seconds.
set -eu
cd "$(dirname "$0")/.."
. scripts/fast-build-env.sh
go=${GO:-go}

# The SDK reads these variables, so the user's settings for a real cluster would otherwise reach the tests.
unset MUSTER_ADDR MUSTER_CA_FILE MUSTER_TLS_DIR MUSTER_TOKEN MUSTER_TOKEN_FILE

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

# go_test MODULE ARGUMENT... records a failure in a file, because it runs in a pipeline, and not every sh has pipefail.
go_test() {
	module=$1
	shift
	"$go" -C "$module" test -short "$@" || touch "$work/failed"
}

# The failover test is never cached, because Go does not notice a change of the binary that it builds.
test_failover() {
	go_test test "$@" -count=1 ./failover >"$work/failover"
}

# Many tests mostly wait, so five packages, and five tests of each, run in parallel even on two cores. The package server is
# listed first because it is slow, and would otherwise still be running when all others have finished.
test_root_module() {
	go_test . -p 5 -parallel 5 "$@" ./server ./... | tee "$work/output"
}

echo "Compiling and running the tests." >&2

# The pipe carries no data. It runs both at once in the foreground, because a background job would ignore Ctrl-C.
test_failover "$@" | test_root_module "$@"

tee -a "$work/output" <"$work/failover"
if [ -e "$work/failed" ]; then
	echo "Some tests failed. Search the output above for FAIL." >&2
	exit 1
fi

export LC_ALL=C # Go prints a decimal point in every locale.
printf '\nAll tests passed. The slowest packages were:\n'
awk '$1 == "ok" && $3 != "(cached)" { printf "%6.1f s  %s\n", $3, $2 }' "$work/output" | sort -rn | head -n 5

# Subtests are included, because the time of a test does not cover its parallel subtests.
slow=$(tr -d '()' <"$work/output" | awk '$1 == "---" && $2 == "PASS:" && $4 + 0 > 2 { printf "%6.1f s  %s\n", $4, $3 }' | sort -rn)
if [ -n "$slow" ]; then
	printf '\nThese tests took more than two seconds:\n%s\n' "$slow"
fi
