#!/usr/bin/env bash
# Releases the code in the directory SERVICE: starts it beside the old version, waits for the verdict, and stops the loser.
#
#   ./deploy.sh SERVICE VERSION
#
# The exit status is 0 if the version is accepted, and 1 if it did not start or is rejected. After an interruption, run it again.
# shellcheck disable=SC2029 # The variables in the commands of ssh are those of this script.
set -euo pipefail
cd "$(dirname "$0")"

machines=(app1 app2)

refuse() {
	echo "$1" >&2
	exit 2
}

[[ $# == 2 && -f units/$1@.service && $2 =~ ^[A-Za-z0-9][A-Za-z0-9._-]*$ ]] ||
	refuse "usage: ./deploy.sh SERVICE VERSION, with a service from units/SERVICE@.service, and a version such as 2.4"
service=$1
version=$2
unit=$service@$version.service
directory=/srv/$service/$version

# start_on MACHINE gives the version a directory and a unit of its own, so that it changes nothing for the old one.
start_on() {
	local upload=/srv/$service/.upload
	tar -c -C "$service" . | ssh "$1" "rm -rf $upload && mkdir $upload && tar -x --no-same-owner -C $upload" &&
		ssh "$1" "test -d $directory || mv $upload $directory" &&
		scp -q "units/$service@.service" "$1:/etc/systemd/system/$unit" &&
		ssh "$1" "systemctl daemon-reload && systemctl enable --quiet --now $unit"
}

# stop VERSION removes a version from all machines.
stop() {
	local machine file=/etc/systemd/system/$service@$1.service
	for machine in "${machines[@]}"; do
		echo "stopping $service $1 on $machine"
		ssh "$machine" "{ test ! -f $file || systemctl disable --quiet --now $service@$1.service; } &&
			rm -rf $file /srv/$service/$1 /var/cache/$service/$1" || echo "warning: $service $1 may still run on $machine" >&2
	done
}

# Change nothing unless Muster will check the version, all machines respond, and the name of the version stands for this code.
[[ $(muster policy "$service") == *auto_rollout:* ]] || refuse "deploys need automatic rollouts; see 'muster rollout enable $service'"
checksums=$(cd "$service" && find . -type f -exec sha256sum {} +)
installed=
for machine in "${machines[@]}"; do
	installed+=$(ssh "$machine" "mkdir -p /srv/$service && ls /srv/$service")$'\n'
	ssh "$machine" "test ! -d $directory || (cd $directory && sha256sum --check --status)" <<<"$checksums" ||
		refuse "$machine has $service $version with other code: choose a new version"
done

for machine in "${machines[@]}"; do
	echo "starting $service $version on $machine"
	if ! start_on "$machine"; then
		echo "$service $version has not started on $machine" >&2
		ssh "$machine" journalctl --no-pager --lines 30 --unit "$unit" >&2 || true
		# A version that was installed before may be the only one that serves.
		grep -qxF "$version" <<<"$installed" || stop "$version"
		exit 1
	fi
done

verdict=0
muster rollout status "$service" "$version" || verdict=$?
if ((verdict == 0)); then
	for old in $(sort -u <<<"$installed"); do
		[[ $old == "$version" ]] || stop "$old"
	done
elif ((verdict == 1)); then
	stop "$version"
	echo "to give this version another rollout, run 'muster rollout retry $service $version' and deploy it again" >&2
fi
exit "$verdict"
