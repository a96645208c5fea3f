#!/bin/sh
# Builds commands into bin, and reports progress on standard error: scripts/build.sh PACKAGE...
set -eu
cd "$(dirname "$0")/.."
. scripts/fast-build-env.sh
go=${GO:-go}

# show_progress TOTAL reads the output of `go build -v`. It counts the import paths, and passes on all other lines, which are errors.
show_progress() {
	started=0
	while IFS= read -r line; do
		case $line in
		*[[:space:]]*) printf '%s\n' "$line" ;;
		*)
			started=$((started + 1))
			if [ $((started % 40)) -eq 1 ]; then
				echo "  compiling package $started of $1"
			fi
			;;
		esac
	done
}

echo "Building $*. With an empty build cache, this takes a minute or two." >&2
stale=$("$go" list -deps -f '{{if .Stale}}{{.ImportPath}}{{end}}' "$@")
total=$(($(echo "$stale" | wc -w)))

# Not every sh has pipefail, so the exit status of the build leaves the pipeline through descriptor 3.
status=$({ { "$go" build -v -o bin/ "$@" 2>&1 || echo $? >&3; } | show_progress "$total" >&2; } 3>&1)
exit "${status:-0}"
