#!/bin/sh
# Saves a snapshot of a cluster in DIRECTORY, and keeps the newest COUNT snapshots there. If the save fails, it deletes nothing.
# MUSTER_ADDR and the other variables of the command line say how to reach the cluster. See docs/guides/backups.md.
set -eu

if [ $# -ne 2 ] || ! [ "$2" -ge 1 ] 2>/dev/null; then
	echo "usage: backup.sh DIRECTORY COUNT (COUNT must be at least 1)" >&2
	exit 2
fi
directory=$1 count=$2

mkdir -p "$directory"
muster snapshot save "$directory/muster-$(date -u +%Y%m%dT%H%M%SZ).snapshot"

# The names sort by time.
printf '%s\n' "$directory"/muster-*.snapshot | sort -r | tail -n "+$((count + 1))" | while IFS= read -r old; do
	rm -- "$old"
done
