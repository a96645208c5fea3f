#!/usr/bin/env bash
# Restarts a service with another version, on one machine after the other. It stops at the first machine on which that fails.
#
#   ./deploy.sh SERVICE            deploys the directory SERVICE with units/SERVICE.service
#   ./deploy.sh SERVICE VERSION    goes back to a version that is already on the machines
#
# After an interruption, run it again. To leave out a machine that is down, set MACHINES.
set -euo pipefail
cd "$(dirname "$0")"
machines=${MACHINES:-app1 app2 app3}
service=${1:?usage: ./deploy.sh SERVICE [VERSION]}
service=${service%/}
version=${2:-}

# upload runs on a machine. The directory of a version appears only when it is complete.
upload() {
	mkdir -p "/srv/$service"
	partial=$(mktemp -d "/srv/$service/.upload-XXXXXX")
	tar -xzm -C "$partial"
	echo "VERSION=$version" >"$partial/version.env"
	sync -f "$partial"
	mv -T "$partial" "/srv/$service/$version"
}

# check_version runs on a machine.
check_version() {
	cd "/srv/$service"
	[[ -d $version && ! -L $version ]] && exit
	echo "$HOSTNAME: version $version of $service not found; available versions:" && ls -dgot -- [0-9a-f]???????
	exit 1
}

# restart_with VERSION runs on a machine. `systemctl enable` also reloads the unit.
restart_with() {
	ln -sfn "$1" current && cp "current/$service.service" /etc/systemd/system/ && systemctl -q enable "$service" && sync -f . &&
		systemctl restart "$service" 2>/dev/null
}

# activate runs on a machine, and finishes even if the connection is lost. The link `good` names the last version that became ready.
activate() {
	cd "/srv/$service"
	exec 9>.lock
	flock -n 9 || { echo "$HOSTNAME: waiting for another deploy" && flock 9; }
	start=$(date '+%F %T.%6N')
	if restart_with "$version"; then
		ln -sfn "$version" good
		exit
	fi
	status=$(systemctl show --value --property StatusText "$service")
	log=$(journalctl --quiet --unit "$service" --since "$start" --output cat | tail -n 50)
	if [[ ! -e good ]]; then
		systemctl -q disable --now "$service" && outcome="stopped the service"
	elif restart_with "$(readlink good)"; then
		outcome="rolled back to $(readlink good)"
	fi
	outcome=${outcome:-tried to roll back to $(readlink good), which also failed to start}
	printf '%s\n' "$log" "$status" "$HOSTNAME: $service $version failed; $outcome"
	exit 1
}

# on MACHINE COMMAND runs a command with the functions and variables above.
on() {
	ssh -o ConnectTimeout=10 -o ServerAliveInterval=5 "$1" \
		"set -e; $(declare -p service version; declare -f upload check_version restart_with activate); $2"
}

# The version is a checksum of the code and the unit, so one name never stands for two programs.
if [[ -z $version ]]; then
	archive=$(mktemp)
	trap 'rm "$archive"' EXIT
	tar -cf "$archive" --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX \
		-C "$service" . -C "$PWD/units" "$service.service"
	version=$(sha256sum <"$archive" | cut -c 1-8)
fi

# Restart nothing until all machines are up and have the version.
for machine in $machines; do
	on "$machine" true || { echo "nothing was restarted; to deploy without $machine, set MACHINES to the remaining machines" && exit 1; }
	if [[ -v archive ]] && on "$machine" "test ! -d /srv/$service/$version"; then
		echo "$machine: uploading $service $version"
		gzip <"$archive" | on "$machine" upload
	fi
	on "$machine" check_version
done

for machine in $machines; do
	echo "$machine: restarting $service with $version"
	on "$machine" activate && continue
	(($? == 1)) || echo "connection lost, but the restart may still be in progress; see 'muster rollout status $service'"
	echo "deploy aborted at $machine"
	exit 1
done
echo "$service $version is running on $machines"
