#!/usr/bin/env bash
# Boots machines with systemd, an SSH server and Python for recipes_systemd_test.go, as process 1 of new namespaces.
#
#   machines.sh IMAGE CGROUP NAME=NETWORK_NAMESPACE...
#
# IMAGE is from test/production/image.sh. The machines also get the files in the directory files. Their changes stay in memory.
set -euo pipefail
(($$ == 1))
image=$1
cgroup=$2

# overlay NAME LOWER mounts a writable copy of the directories LOWER at disks/NAME/root.
overlay() {
	mkdir -p "disks/$1"/{upper,work,root}
	mount -t overlay -o "lowerdir=$2,upperdir=disks/$1/upper,workdir=disks/$1/work" overlay "disks/$1/root"
}

# boot NAME NETWORK_NAMESPACE runs a machine.
boot() {
	overlay "$1" "disks/shared/upper:$image"
	echo "$1" >"disks/$1/root/etc/hostname"
	systemd-id128 new >"disks/$1/root/etc/machine-id"
	mkdir "$cgroup/$1"
	echo "$BASHPID" >"$cgroup/$1/cgroup.procs"
	SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 systemd-nspawn --boot --quiet --register=no --keep-unit --console=passive \
		--resolv-conf=off --timezone=off --link-journal=no --machine "$1" --directory "disks/$1/root" --network-namespace-path "$2"
}

mkdir disks
mount -t tmpfs tmpfs disks
overlay shared "$image"
chroot disks/shared/root sh -c 'apt-get -qq update && apt-get -qq install --no-install-recommends python3' >/dev/null
cp -rL files/. disks/shared/root/
umount disks/shared/root

for machine in "${@:3}"; do
	boot "${machine%%=*}" "${machine#*=}" &
done
wait -n
