#!/usr/bin/env bash
# Runs podman or Docker for containers_test.go, as process 1 of new namespaces. The engine's files are in memory.
#
#   engine.sh podman|docker SOCKET
#
# The engine is started again when it has exited, unless /run/stopped exists.
set -euo pipefail
(($$ == 1))

mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup # A pause needs the freezer.
for dir in /run /var/lib /dev/shm; do
	mount -t tmpfs tmpfs "$dir"
done
for dir in /etc /opt; do
	mkdir -p "/run/upper$dir" "/run/work$dir"
	mount -t overlay -o "lowerdir=$dir,upperdir=/run/upper$dir,workdir=/run/work$dir" overlay "$dir"
done

mkdir -p /run/image/bin
cp "$(command -v busybox)" /run/image/bin/
/run/image/bin/busybox --install /run/image/bin
tar -C /run/image -cf /run/image.tar .

engine=(dockerd --host "unix://$2" --storage-driver vfs --iptables=false --live-restore="${LIVE_RESTORE:-true}")
if [[ $1 == podman ]]; then
	engine=(podman system service --time 0 "unix://$2")
	mkdir -p /etc/containers
	echo '{"default": [{"type": "insecureAcceptAnything"}]}' >/etc/containers/policy.json
	cat >/run/containers.conf <<-EOF
		[containers]
		pids_limit = 0
		default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
		[network]
		firewall_driver = "nftables"
		network_config_dir = "/run/networks"
		[engine]
		cgroup_manager = "cgroupfs"
		events_logger = "file"
		runtime = "runc"
		conmon_path = ["$(dirname "$(realpath "$(command -v podman)")")/conmon"]
		helper_binaries_dir = ["$(dirname "$(realpath "$(command -v podman)")")/../lib/podman"]
	EOF
fi

while sleep 0.1; do
	[[ ! -e /run/stopped ]] || continue
	"${engine[@]}" &
	echo $! >/run/engine.pid
	wait $! || true
done
