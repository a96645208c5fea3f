#!/usr/bin/env bash
# Installs the tools that tests and linters need, if they are missing.
#
#   install-tools.sh DIR TOOL...
#
# micromamba installs those in the tables conda and runtime from conda-forge below DIR, and DIR/bin must be on PATH. npm installs those
# of the form npm:NAME@VERSION into DIR/node_modules, which needs node26. apt installs the rest.
# promtool is unpacked from Debian's package into DIR/bin: conda-forge does not have it, and the package would start a Prometheus.
set -euo pipefail
cd "$(dirname "$0")/.."
dir=$1

declare -A conda=(
	[caddy]=caddy=2.11 [traefik]=traefik=3.7 [prometheus]=prometheus=2.34 [nomad]=nomad=1.11 [podman]=podman=5.8 [runc]=runc=1.4
	[docker-compose]=docker-compose=5.5 [helm]=kubernetes-helm=4.2 [kubectl]=kubernetes-client=1.34 [etcd]=etcd=3.4 [consul]=consul=1.7
	[goreleaser]=goreleaser=2 [shellcheck]=shellcheck=0.11 [ruff]=ruff=0.16 [mypy]=mypy=2.3
	[kube-apiserver]=kubernetes-server=1.34 [kube-controller-manager]=kubernetes-server=1.34 [kube-scheduler]=kubernetes-server=1.34
)
# Each of these gets an environment of its own, so that versions can coexist. The values are the package and the path of its program.
declare -A runtime=(
	[node]='nodejs=26 bin/node' [node20]='nodejs=20 bin/node' [node24]='nodejs=24 bin/node' [node26]='nodejs=26 bin/node'
	[dotnet]='dotnet-sdk=10 lib/dotnet/dotnet'
)
declare -A debian=(
	[busybox]=busybox-static [chromium]='chromium fonts-dejavu-core' [dig]=bind9-dnsutils [dnsmasq]=dnsmasq-base [ip]=iproute2
	[mariadb]=mariadb-client-core [mariadbd]=mariadb-server-core [mkfs.ext4]=e2fsprogs [nft]=nftables
	[pg_ctlcluster]=postgresql [apt-ftparchive]=apt-utils [ssh-keygen]=openssh-client [systemd-nspawn]=systemd-container
	[ansible-playbook]=ansible-core [javac]=default-jdk-headless [php]=php-cli [pkill]=procps [certutil]=libnss3-tools
)

present() {
	local path
	case $1 in
	node-* | python3-* | php-* | lib*-java) # Debian's package of a library
		[[ $(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null) == installed ]]
		return
		;;
	node) # The examples need Node.js 26, and Debian's is older.
		node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' 2>/dev/null
		return
		;;
	npm:*) # node_modules can also have another version, as a dependency of another package.
		[[ $1 =~ npm:(.+)@ ]] && grep -qsF "\"${BASH_REMATCH[1]}\":" "$dir/package.json"
		return
		;;
	esac
	path=$(command -v "$1") || return
	# Debian builds Prometheus without consul_sd.
	[[ $1 != prometheus ]] || grep -qa hashicorp/consul/api "$path"
}

packages=()
conda_tools=()
conda_packages=()
runtimes=()
npm_packages=()
unpack_promtool=false
for tool in "${@:2}"; do
	if present "$tool"; then
		continue
	elif [[ $tool == promtool ]]; then
		unpack_promtool=true
	elif [[ $tool == npm:* ]]; then
		npm_packages+=("${tool#npm:}")
	elif [[ -z ${conda[$tool]:-}${runtime[$tool]:-} ]]; then
		read -ra names <<<"${debian[$tool]:-$tool}"
		packages+=("${names[@]}")
	elif ! command -v micromamba >/dev/null; then
		echo "$tool is missing: put it or micromamba on PATH" >&2
		exit 1
	elif [[ -n ${runtime[$tool]:-} ]]; then
		runtimes+=("$tool")
	else
		conda_tools+=("$tool")
		conda_packages+=("${conda[$tool]}")
	fi
done

if ((${#conda_tools[@]})); then
	action=create
	[[ ! -d $dir/conda/conda-meta ]] || action=install
	micromamba "$action" -q -y -p "$dir/conda" --override-channels -c conda-forge "${conda_packages[@]}"
	mkdir -p "$dir/bin"
	ln -sf "${conda_tools[@]/#/../conda/bin/}" "$dir/bin/"
fi

for tool in "${runtimes[@]}"; do
	read -r package program <<<"${runtime[$tool]}"
	micromamba create -q -y -p "$dir/$tool" --override-channels -c conda-forge "$package"
	mkdir -p "$dir/bin"
	ln -sf "../$tool/$program" "$dir/bin/$tool"
done

if ((${#npm_packages[@]})); then
	PATH=$dir/node26/bin:$PATH npm install --prefix "$dir" --ignore-scripts --no-audit --no-fund --loglevel error "${npm_packages[@]}"
fi

if ((${#packages[@]})) || $unpack_promtool; then
	apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq -o Acquire::Retries=3 -o DPkg::Lock::Timeout=120)
	((EUID == 0)) || apt=(sudo "${apt[@]}")
	"${apt[@]}" update || echo "not all package lists were updated"
	"${apt[@]}" install -y --no-install-recommends "${packages[@]}" >/dev/null
fi

if $unpack_promtool; then
	package=promtool # Older releases of Debian have it in the package prometheus.
	apt-cache show "$package" 2>/dev/null | grep '^Filename:' >/dev/null || package=prometheus
	mkdir -p "$dir/promtool" "$dir/bin"
	(cd "$dir/promtool" && apt-get -qq download "$package" && dpkg -x ./*.deb . && rm ./*.deb)
	ln -sf ../promtool/usr/bin/promtool "$dir/bin/"
fi
