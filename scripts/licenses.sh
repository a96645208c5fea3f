#!/usr/bin/env bash
# Prints the licences and notices of Go, of the dashboard's layout library, and of all modules that are linked into muster on Linux or
# macOS. Archives, packages and the image contain this text. The script fails if a module has no licence.
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C

licence='(LICEN[CS]E|COPYING)(-[a-z0-9]+)?(\.md|\.txt)?'
notice='(NOTICE|PATENTS|COPYRIGHT)(\.md|\.txt)?'

# component NAME SOURCE DIR DEPTH prints the licences and notices in DIR, down to DEPTH levels.
component() {
	local name=$1 source=$2 dir=$3 depth=$4 files file
	files=$(cd "$dir" && find . -maxdepth "$depth" -type f ! -path '*/testdata/*' | grep -iE "/($licence|$notice)\$" | sort) || true
	if ! grep -qiE "^\./$licence\$" <<<"$files"; then
		echo "$name has no licence file in $dir: it must not be distributed without one" >&2
		exit 1
	fi
	printf '\n================================================================================\n%s\nSource: %s\n' "$name" "$source"
	while read -r file; do
		printf '\n----- %s\n\n' "${file#./}"
		cat "$dir/$file"
	done <<<"$files"
}

modules=$(for system in linux darwin; do
	GOOS=$system CGO_ENABLED=0 go list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' \
		./cmd/muster || exit
done | sort -u)

cat <<'TEXT'
Muster contains the following software of others, without changes.

Each entry says where its source code is available. This includes the modules under the Mozilla Public License 2.0,
whose source code you may use under the terms of that licence. `go mod download MODULE@VERSION` also fetches it.
TEXT

goroot=$(go env GOROOT)
[[ -f $goroot/LICENSE || $goroot != */libexec ]] || goroot=${goroot%/libexec} # Homebrew moves the licence.
component "The runtime and the standard library of $(go env GOVERSION)" https://go.dev/dl/ "$goroot" 1

# dagre.esm.js includes @dagrejs/graphlib, which has the same licence text.
component "@dagrejs/dagre 3.1.5, with @dagrejs/graphlib" https://github.com/dagrejs/dagre http/ui/static/dagre 1

while read -r path version dir; do
	component "$path $version" "https://pkg.go.dev/$path@$version" "$dir" 99
done <<<"$modules"
