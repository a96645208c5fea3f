#!/usr/bin/env bash
# Provides what docs/guides/machines.md expects: a secure cluster, nginx, Docker with the image busybox, a database and systemd-resolved.
# check.sh runs it inside the throw-away machine.
set -euo pipefail
[[ $(cat /run/systemd/container) == muster-test ]]

hostname web1
echo '127.0.0.1 localhost web1' >/etc/hosts
ip link add eth0 up type veth peer name other # systemd-resolved sends no query without an interface that is up.
ip link set other up
for host in 7 1 2 3 20; do
	ip address add "10.0.0.$host/32" dev eth0
	ip route replace local "10.0.0.$host" dev eth0 src 10.0.0.7 table local
done

mkdir -p /etc/docker
echo '{"storage-driver": "vfs", "iptables": false, "ip-forward": false, "exec-opts": ["native.cgroupdriver=cgroupfs"]}' >/etc/docker/daemon.json
mkdir -p /dev/shm
# Docker must set up its bridge. These settings belong to the network namespace.
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,rw /proc/sys/net
DEBIAN_FRONTEND=noninteractive dpkg --install /packages/*.deb >/dev/null </dev/null
ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
systemctl start dbus docker nginx systemd-resolved
echo 'dns-addr: 127.0.0.1:7303' >>/etc/muster/muster.yaml

mkdir -p /tmp/image/bin
cp /bin/busybox /tmp/image/bin/
/tmp/image/bin/busybox --install /tmp/image/bin
tar -C /tmp/image -c . | docker import - busybox
systemd-run --unit database busybox httpd -f -p 10.0.0.20:5432

cd /srv
muster tls init --node n1=10.0.0.1 --node n2=10.0.0.2 --node n3=10.0.0.3 >/dev/null
for n in 1 2 3; do
	systemd-run --no-block --unit "node$n" --property Type=notify muster server --node-id "n$n" --data-dir "/srv/n$n" --tls-dir "/srv/pki/n$n" \
		--http-addr "10.0.0.$n:7300" --peer-addr "10.0.0.$n:7301" --gossip-addr "10.0.0.$n:7302" --bootstrap-expect 3 --join 10.0.0.1:7302 \
		--dns-addr "10.0.0.$n:7303" --public postgres,website
done
systemctl start node1 node2 node3
