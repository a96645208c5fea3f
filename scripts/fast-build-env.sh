# shellcheck shell=sh disable=SC2089,SC2090 # Go parses the quotes in GOFLAGS.
#
# The build flags of `make demo`, `make build`, `make test` and .ci/run, which all source this file. Flags are part of the key of
# Go's build cache, so only commands with the same flags can reuse each other's packages. Releases, benchmarks and the test
# binaries of .ci/full use Go's defaults.
#
# The flags favor compile time: no inlining (-l), no debug information (-dwarf=false, -w), and one thread for each package (-c=1),
# because the go command already compiles packages in parallel. The low-level packages of the standard library keep their inlining,
# which the tests need for their speed. Without -buildvcs=false, the build would fail in a checkout that belongs to another user.
fast_flags="-buildvcs=false -ldflags=-w '-gcflags=all=-l -dwarf=false -c=1'"
for inlined in runtime internal/... sync/... math/... crypto/internal/... encoding/... unicode/... reflect time; do
	fast_flags="$fast_flags '-gcflags=$inlined=-dwarf=false -c=1'"
done

# The user's own flags come last, so that they take precedence.
GOFLAGS="$fast_flags $("${GO:-go}" env GOFLAGS)"
export GOFLAGS
export CGO_ENABLED="${CGO_ENABLED:-0}"
