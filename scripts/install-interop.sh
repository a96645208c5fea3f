#!/usr/bin/env bash
# Installs the programs of `make interop` that are missing, and downloads the Go modules of its tests.
#
#   install-interop.sh FOLDER PROGRAM...
#
# micromamba installs Traefik, Prometheus and Nomad from conda-forge below FOLDER, and FOLDER/bin must be on PATH. apt installs the rest.
# promtool is unpacked from Debian's package into FOLDER/bin: conda-forge does not have it, and the package would start a Prometheus.
set -euo pipefail
cd "$(dirname "$0")/.."
folder=$1

declare -A conda=([traefik]=3.7 [prometheus]=2.34 [nomad]=1.11)
declare -A debian=([dig]=bind9-dnsutils [ip]=iproute2 [node]=nodejs)

present() {
	local path
	path=$(command -v "$1") || return
	# Debian builds Prometheus without consul_sd.
	[[ $1 != prometheus ]] || grep -qa hashicorp/consul/api "$path"
}

packages=()
unpack_promtool=false
for program in ip "${@:2}"; do
	if present "$program"; then
		continue
	elif [[ $program == promtool ]]; then
		unpack_promtool=true
	elif [[ -z ${conda[$program]:-} ]]; then
		packages+=("${debian[$program]:-$program}")
	elif command -v micromamba >/dev/null; then
		micromamba create -q -y -p "$folder/$program" --override-channels -c conda-forge "$program=${conda[$program]}"
		mkdir -p "$folder/bin"
		ln -sf "../$program/bin/$program" "$folder/bin/"
	else
		echo "$program is missing: put it or micromamba on PATH" >&2
		exit 1
	fi
done

if ((${#packages[@]})) || $unpack_promtool; then
	apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq -o Acquire::Retries=3 -o DPkg::Lock::Timeout=120)
	((EUID == 0)) || apt=(sudo "${apt[@]}")
	"${apt[@]}" update || echo "not all package lists were updated"
	"${apt[@]}" install -y --no-install-recommends "${packages[@]}" >/dev/null
fi

if $unpack_promtool; then
	package=promtool # Older releases of Debian have it in the package prometheus.
	apt-cache show "$package" 2>/dev/null | grep '^Filename:' >/dev/null || package=prometheus
	mkdir -p "$folder/promtool" "$folder/bin"
	(cd "$folder/promtool" && apt-get -qq download "$package" && dpkg -x ./*.deb . && rm ./*.deb)
	ln -sf ../promtool/usr/bin/promtool "$folder/bin/"
fi

# The tests build muster and the tests of Consul's client without a network.
go list -deps ./cmd/muster >/dev/null
go -C test/interop list -deps -test ./... github.com/hashicorp/consul/api >/dev/null
