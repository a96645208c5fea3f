#!/usr/bin/env bash
# Boots the empty machines of docs/guides/production.md, runs a command, and throws the machines away. It needs root.
#
#   machines.sh DEB COMMAND...
#
# Each machine is a container with systemd and an SSH server. The user anna on the machine workstation can log in to all others as root.
# Her directory muster stands for a clone of this repository, with the package DEB in dist.
#
# The command runs on the internet, which is a network with only app1 and workstation. The scripts `on` and `power` are on its PATH.
# There, shop.local stands for shop.example.com.
#
# To try things by hand, use the command `bash`. Or use `sleep 1h`, and reach the machines with the script `enter`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/muster-machines
image=$cache/image

declare -A address=([app1]=10.0.0.1 [app2]=10.0.0.2 [app3]=10.0.0.3 [workstation]=10.0.0.100)
declare -A public_address=([app1]=203.0.113.4 [workstation]=203.0.113.100)

# create_disk MACHINE gives a machine its own copy of the image, in memory.
create_disk() {
	local dir=$scratch/$1 name
	mkdir -p "$dir"/{upper,work,root}
	mount -t overlay -o "lowerdir=$image,upperdir=$dir/upper,workdir=$dir/work" overlay "$dir/root"
	echo "$1" >"$dir/root/etc/hostname"
	systemd-id128 new >"$dir/root/etc/machine-id"
	: >"$dir/root/etc/resolv.conf"
	{
		echo "127.0.0.1 localhost"
		# Caddy signs the certificate of such a name itself. For a public name, it would need Let's Encrypt.
		echo "${public_address[app1]} shop.local"
		for name in "${!address[@]}"; do
			echo "${address[$name]} $name"
		done
	} >"$dir/root/etc/hosts"
	install -D -m 600 "$scratch/key.pub" "$dir/root/root/.ssh/authorized_keys"
}

# connect MACHINE BRIDGE ADDRESS
connect() {
	ip link add "${2:0:3}-$1" up master "$2" type veth peer name "$2" netns "$1"
	ip -n "$1" address add "$3/24" dev "$2"
	ip -n "$1" link set "$2" up
}

create_network() {
	local bridge machine
	ip link set lo up
	for bridge in private internet; do
		ip link add "$bridge" up type bridge
	done
	ip address add 203.0.113.1/24 dev internet
	for machine in "${!address[@]}"; do
		ip netns add "$machine"
		ip -n "$machine" link set lo up
		connect "$machine" private "${address[$machine]}"
	done
	for machine in "${!public_address[@]}"; do
		connect "$machine" internet "${public_address[$machine]}"
	done
}

create_user() {
	local root=$scratch/workstation/root
	local home=$root/home/anna
	chroot "$root" useradd --create-home --shell /bin/bash anna
	echo 'anna ALL=NOPASSWD: ALL' >"$root/etc/sudoers.d/anna"
	install -D -m 600 "$scratch/key" "$home/.ssh/id_ed25519"
	printf '%s\n' 'User root' 'StrictHostKeyChecking accept-new' 'LogLevel ERROR' >"$home/.ssh/config"
	echo insecure >"$home/.curlrc" # Nobody knows Caddy's own CA.
	mkdir -p "$home/muster"/{dist,examples}
	cp "$deb" "$home/muster/dist/muster_test_linux_amd64.deb"
	cp -r "$here/../../examples/production" "$home/muster/examples/"
	chroot "$root" chown -R anna: /home/anna
}

# boot MACHINE boots a machine whenever it has power. A machine that shuts down switches its power off.
boot() {
	mkdir "$cgroup/$1"
	echo "$BASHPID" >"$cgroup/$1/cgroup.procs"
	while sleep 0.2; do
		[[ ! -e /run/off-$1 ]] || continue
		if SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 systemd-nspawn --boot --quiet --register=no --keep-unit --console=passive \
			--resolv-conf=off --timezone=off --link-journal=no --machine "$1" --directory "$scratch/$1/root" \
			--network-namespace-path "/run/netns/$1"; then
			power off "$1"
		fi
	done
}

await_boot() {
	local deadline=$((SECONDS + 120))
	until on workstation ssh "$1" systemctl is-system-running --wait >/dev/null 2>&1; do
		if ((SECONDS > deadline)); then
			echo "$1 has not booted" >&2
			cat "$scratch/$1/boot.log" >&2
			on workstation ssh "$1" systemctl --failed >&2
			return 1
		fi
		sleep 0.5
	done
}

run_machines() {
	local machine
	mount -t tmpfs tmpfs /run
	mount -t tmpfs tmpfs "$scratch"
	ssh-keygen -q -t ed25519 -N '' -f "$scratch/key"
	create_network
	for machine in "${!address[@]}"; do
		create_disk "$machine"
	done
	create_user
	export PATH=$here:$PATH MUSTER_MACHINES=1
	for machine in "${!address[@]}"; do
		boot "$machine" >"$scratch/$machine/boot.log" 2>&1 &
	done
	for machine in "${!address[@]}"; do
		await_boot "$machine"
	done
	echo "the machines have booted" >&2
	"$@"
}

remove_machines() {
	find "$cgroup" -depth -type d -delete
	rmdir "$scratch"
}

if (($# < 2 || EUID != 0)); then
	echo "usage, as root: machines.sh DEB COMMAND..." >&2
	exit 2
fi
deb=$(realpath "$1")

if (($$ == 1)); then
	run_machines "${@:2}"
	exit
fi

"$here/image.sh" "$image"
scratch=$(mktemp -d -t muster-machines-XXXXXX)
cgroup=$(findmnt -n -t cgroup2 -o TARGET | head -1)/$(basename "$scratch")
mkdir "$cgroup"
trap remove_machines EXIT
# The script starts again as the first process of new namespaces. When that process ends, the kernel ends all others.
export scratch cgroup
(
	echo "$BASHPID" >"$cache/pid"
	exec unshare --mount --net --pid --mount-proc --kill-child "$0" "$@"
)
