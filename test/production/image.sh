#!/usr/bin/env bash
# Builds the root file system of an empty Debian machine, which has little more than systemd and an SSH server.
#
#   image.sh DIR
#
# The machines have no way to the internet. So the image also has a local repository for apt, with the packages that the guide installs.
set -euo pipefail
image=$1

installed=ca-certificates,curl,dbus,iproute2,netbase,openssh-client,openssh-server,procps,sudo,systemd,systemd-sysv
available=(caddy gunicorn jq nodejs postgresql prometheus python3-flask python3-psycopg2 python3-requests)

# An image from an older version of this script is built again.
if cmp -s "$0" "$image/image.sh"; then
	exit
fi
rm -rf --one-file-system "$image"
mkdir -p "$(dirname "$image")"

# shellcheck disable=SC2016 # mmdebstrap sets $1 to the root of the image.
mmdebstrap --quiet --variant=apt --include="$installed" \
	--customize-hook='mkdir -p "$1/var/repository/partial"' \
	--chrooted-customize-hook="apt-get -qq install --download-only -o Dir::Cache::archives=/var/repository ${available[*]}" \
	bookworm "$image"

(cd "$image/var/repository" && apt-ftparchive packages . >Packages)
echo 'deb [trusted=yes] file:/var/repository ./' >"$image/etc/apt/sources.list"
cp "$0" "$image/image.sh"
