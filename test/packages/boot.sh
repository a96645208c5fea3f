#!/usr/bin/env bash
# Boots systemd in a throw-away copy of this machine's root file system. check.sh starts it as process 1 of new namespaces.
#
#   boot.sh EMPTY-DIR DEB RPM
set -euo pipefail
if (($$ != 1)); then
	echo "only check.sh may start this script" >&2
	exit 2
fi

# All changes go to memory.
mount -t tmpfs tmpfs "$1"
cd "$1"
mkdir upper work root
mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work overlay root
cd root
mkdir packages
cp "$2" packages/muster.deb
cp "$3" packages/muster.rpm

mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys # systemd must not change the settings of the kernel.
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
for dir in dev run tmp; do
	mount -t tmpfs tmpfs "$dir"
done
cp -a /dev/{null,zero,full,random,urandom,tty,ptmx} dev/
pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /

# From here on, / is the copy. Of this machine's services, only the journal may start.
rm -rf /etc/fstab /etc/systemd/system/* /lib/systemd/system/*.{wants,requires} /{etc,lib}/systemd/system-generators /usr/local/lib/systemd
mkdir /etc/systemd/system/sysinit.target.wants
ln -s /lib/systemd/system/systemd-journald.service /etc/systemd/system/sysinit.target.wants/
exec env -i container=muster-test /lib/systemd/systemd --unit multi-user.target
