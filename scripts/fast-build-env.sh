# shellcheck shell=sh disable=SC2089,SC2090 # Go parses the quotes in GOFLAGS.
#
# The compiler settings of `make demo`, `make build`, `make test` and .ci/run, which all source this file. The settings are part
# of the key of Go's build cache, so sharing them means that each package is compiled only once.
#
# They favor compile time: no inlining (-l), no debug information (-dwarf=false), and one thread for each package (-c=1), because
# the go command already compiles packages in parallel. The standard library keeps its inlining, without which the tests would
# lose more time than the compiler saves. Releases, benchmarks and .ci/full use Go's default flags.
GOFLAGS="'-gcflags=all=-l -dwarf=false -c=1' '-gcflags=std=-dwarf=false -c=1' $("${GO:-go}" env GOFLAGS)"
export GOFLAGS
export CGO_ENABLED=0
