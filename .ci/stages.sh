# What .ci/run and .ci/full share. They source this file in the root of the repository.

# A test fails instead of skipping if the machine lacks a tool or a permission.
export MUSTER_NO_SKIP=1

# Go's cache of results must not replace a test.
export TESTFLAGS=-count=1

# Only the race detector needs a C compiler. With the same setting as the Makefile, all commands share the compiled packages.
export CGO_ENABLED=0

# go_test MODULE ARGUMENT... runs tests. `make check` has run go vet.
go_test() {
	go -C "$1" test -vet=off -count=1 -timeout 14m "${@:2}"
}

# race_test MODULE ARGUMENT... runs tests with the race detector.
race_test() {
	CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 go_test "$1" -race "${@:2}"
}

# compile MODULE ARGUMENT... fills the build cache for tests. Otherwise go test compiles beside tests with real clocks.
compile() {
	GOGC=400 go -C "$1" list -export -deps -test "${@:2}" >/dev/null
}

# compile_race MODULE PACKAGE... is compile for race_test.
compile_race() {
	CGO_ENABLED=1 compile "$1" -race "${@:2}"
}

# require PROGRAM... fails if a program is missing.
require() {
	local program
	for program in "$@"; do
		if ! command -v "$program" >/dev/null; then
			echo "$program is missing; please install it" >&2
			return 1
		fi
	done
}

# fetch_history completes a shallow clone, because the linters and the tests compare with earlier commits.
fetch_history() {
	if [[ $(git rev-parse --is-shallow-repository) == true ]]; then
		git fetch --quiet --unshallow
	fi
}

# run_stages NAME... calls the function stage_NAME for each name, and prints the times. The first command that fails ends the script.
run_stages() {
	local times=''
	exec </dev/null
	trap 'printf "=== %s failed after %d s\n" "$stage" $((SECONDS - start))' EXIT
	for stage in "$@"; do
		printf '\n=== %s\n' "$stage"
		start=$SECONDS
		"stage_$stage"
		times+=$(printf '%-12s %5d s' "$stage" $((SECONDS - start)))$'\n'
	done
	trap - EXIT
	printf '\n%s=== passed in %d s\n' "$times" "$SECONDS"
}
