#!/bin/sh
# dpkg and rpm run this after an installation or an upgrade.
#
# It does not start the node, which would form a cluster of one before it is configured. It does not restart the node either,
# because an upgrade of several machines at the same time would then stop the majority.
set -e

# add_user NAME HOME
add_user() {
	getent group "$1" >/dev/null || groupadd --system "$1"
	getent passwd "$1" >/dev/null ||
		useradd --system --gid "$1" --home-dir "$2" --no-create-home --shell /usr/sbin/nologin --comment Muster "$1"
}

add_user muster /var/lib/muster
add_user muster-proxy /nonexistent
add_user muster-ingress /nonexistent
[ -e /var/lib/muster ] || install -d -o muster -g muster -m 0700 /var/lib/muster

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
	if systemctl is-active --quiet muster.service; then
		echo "The node is still running the previous version. Restart one node at a time: systemctl restart muster"
	fi
	for unit in muster-sync-docker muster-proxy muster-ingress; do
		if systemctl is-active --quiet $unit.service; then
			echo "$unit is still running the previous version. Restart it: systemctl restart $unit"
		fi
	done
	if systemctl is-active --quiet 'muster-sync@*.service'; then
		echo "The syncs are still running the previous version. Restart them: systemctl restart 'muster-sync@*'"
	fi
fi
