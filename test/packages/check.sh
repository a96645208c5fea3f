#!/usr/bin/env bash
# Builds archives, packages and the image from a clone of the last commit, and tries them.
#
#   test/packages/check.sh [release] [deb] [rpm] [guide] [image]
#
# Without arguments, it checks all. It needs root on Debian with systemd, and the tools below. It installs the packages in a
# throw-away copy of this machine, in which a real systemd runs the unit; see boot.sh.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)

fail() {
	echo "FAILED: $*" >&2
	exit 1
}

# want TEXT COMMAND... expects that a command succeeds, and that its output matches the regular expression TEXT.
want() {
	local output
	output=$("${@:2}" 2>&1) || fail "${*:2}: $output"
	[[ $output =~ $1 ]] || fail "${*:2}: want '$1', got: $output"
}

# await TEXT COMMAND... is like want, but tries for a minute.
await() {
	local deadline=$((SECONDS + 60))
	until (want "$@") 2>/dev/null || ((SECONDS > deadline)); do sleep 0.2; done
	want "$@"
}

##### GoReleaser

build_release() {
	[[ -d dist ]] || goreleaser release --snapshot
	deb=$(echo "$PWD"/dist/muster_*_linux_"$arch".deb)
	rpm=$(echo "$PWD"/dist/muster_*_linux_"$arch".rpm)
}

check_release() {
	goreleaser check
	build_release
	want '^$' git status --porcelain
	(cd dist && sha256sum --check checksums.txt)
	local target file
	for target in {linux,darwin}_{amd64,arm64}; do
		for file in muster LICENSE THIRD_PARTY_LICENSES completions/muster.{bash,zsh,fish}; do
			want "$file" tar -tf dist/muster_*_"$target".tar.gz "$file"
		done
		mkdir "$scratch/$target"
		tar -xf dist/muster_*_"$target".tar.gz -C "$scratch/$target"
		want "CGO_ENABLED=0.*GOARCH=${target#*_}.*GOOS=${target%_*}" go version -m "$scratch/$target/muster"
		check_licences "$scratch/$target/muster" "$scratch/$target/THIRD_PARTY_LICENSES"
	done
	want "^muster v[0-9.]+-snapshot \($revision," "$scratch/linux_$arch/muster" version
}

# check_licences BINARY FILE expects an entry for each module that the linker has recorded in the binary.
check_licences() {
	local modules missing
	modules=$(go version -m "$1" | awk '$1 == "dep" {print $2, $3}')
	missing=$(grep -vxFf "$2" <<<"$modules") || true
	[[ -n $modules && -z $missing ]] || fail "$2 has no licence of: $missing"
}

##### Packages

boot() {
	[[ -z $init ]] || return 0
	cgroup=$(findmnt -n -t cgroup2 -o TARGET | head -1)/$(basename "$scratch")
	mkdir "$cgroup" "$scratch/machine"
	(
		echo "$BASHPID" >"$cgroup/cgroup.procs"
		exec unshare --mount --pid --net --ipc --uts --cgroup --kill-child "$here/boot.sh" "$scratch/machine" "$deb" "$rpm"
	) 2>"$scratch/boot.log" &
	namespaces=$!
	await '[0-9]' pgrep -x -P "$namespaces" systemd
	init=$(pgrep -x -P "$namespaces" systemd)
	await '^active' inside systemctl is-active multi-user.target
}

inside() { timeout 90 nsenter --target "$init" --all env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"; }
unit() { inside systemctl show muster --value --property "$1"; }

check_deb() {
	build_release
	# GoReleaser writes a changelog in Debian's format only from a file in a format of its own.
	lintian --allow-root --fail-on error --suppress-tags no-changelog "$deb"
	boot

	echo "--- The installation starts nothing, and the unit is valid and hardened."
	inside dpkg --install /packages/muster.deb
	want '^$' inside dpkg --verify muster
	want '^inactive' unit ActiveState
	want $'^disabled\n+disabled$' inside systemctl show --value --property UnitFileState muster-sync-docker muster-proxy
	want '^disabled$' inside systemctl show --value --property UnitFileState muster-ingress
	want '^600' inside stat -c %a /etc/muster/client.env
	want '^600' inside stat -c %a /etc/muster/ingress.env
	want '^$' inside systemd-analyze verify muster{,-sync-docker,-sync@prod,-proxy,-ingress}.service muster-backup.timer \
		/usr/share/muster/muster-run-example.service
	inside systemd-analyze security --offline=true --threshold=20 muster.service | tail -1
	want __start_muster inside bash -c '. /usr/share/bash-completion/completions/muster && complete -p muster'
	check_licences "/proc/$init/root/usr/bin/muster" "/proc/$init/root/usr/share/doc/muster/THIRD_PARTY_LICENSES"

	check_node
	check_ingress
	check_sync
	check_upgrade_and_removal 'dpkg --install /packages/muster.deb' 'dpkg --remove muster'
	want '# edited' inside cat /etc/muster/muster.yaml

	echo "--- A new installation finds the data. A purge deletes all files."
	inside dpkg --install /packages/muster.deb
	inside systemctl start muster
	want 10.0.0.7 inside muster discover payments
	inside dpkg --purge muster
	want '^$' inside find /etc /usr/bin /usr/lib/systemd /usr/share /var/lib -maxdepth 3 -name '*muster*'

	check_cluster
}

check_node() {
	echo "--- The node is ready when the start returns, and works in its sandbox."
	inside systemctl enable --now muster
	inside curl -fsS -o /dev/null http://127.0.0.1:7300/readyz
	want '^ready' unit StatusText
	want '^muster$' inside ps -o user= -p "$(unit MainPID)"
	inside muster register payments --id p1 --address 10.0.0.7 --port 8080
	want 10.0.0.7 inside muster discover payments
	want $'\nprocess_start_time_seconds [1-9]' inside curl -fsS http://127.0.0.1:7300/metrics
	inside muster doctor >/dev/null

	echo "--- systemd restarts a node that has crashed."
	inside systemctl kill --signal KILL muster
	await '^1$' unit NRestarts
	await '^active' unit ActiveState
}

check_ingress() {
	echo "--- The ingress needs its ports. With them, it runs beside the proxy."
	inside systemctl start muster-ingress
	await 'ingress must not be empty' inside journalctl --unit muster-ingress
	await '^failed' inside systemctl show muster-ingress --value --property ActiveState
	inside sed -i 's/^#MUSTER_INGRESS/MUSTER_INGRESS/' /etc/muster/ingress.env
	inside systemctl enable --now muster-proxy muster-ingress
	inside muster register shop --address 127.0.0.1 --port 7300 # The node stands in for a shop.
	await payments inside curl -fsS http://127.0.0.1:8081/v1/services
	want '^destination_not_found$' inside curl -sS http://127.0.0.1:8082/
	await muster_proxy inside curl -fsS http://127.0.0.1:7380/metrics
}

check_sync() {
	echo "--- A sync without a source says so, and is not restarted."
	inside systemctl start muster-sync@prod
	await 'SOURCE is not set in /etc/muster/sync-prod.env' inside journalctl --unit muster-sync@prod
	await '^failed' inside systemctl show muster-sync@prod --value --property ActiveState

	echo "--- It reads a token that only root can read, also after a rotation."
	inside systemd-run --quiet --unit source python3 -c "$(<test/packages/source.py)"
	inside sh -c 'umask 077; echo first >/etc/muster/k8s.token; cat >/etc/muster/sync-prod.env' <<-EOF
		SOURCE=kubernetes
		MUSTER_SERVICE=web,cop*
		MUSTER_FROM=http://localhost:6443
		MUSTER_FROM_TOKEN_FILE=/etc/muster/k8s.token
		MUSTER_METRICS_ADDR=127.0.0.1:7390
	EOF
	inside systemctl enable --now muster-sync@prod
	await 'kubernetes:prod.*"first"' inside muster discover copied -o json
	inside sh -c 'umask 077; cd /etc/muster; echo second >new.token; mv new.token k8s.token'
	await '"second"' inside muster discover copied -o json
	await 'muster_sync_instances 1' inside curl -fsS http://127.0.0.1:7390/metrics
	want '^0$' inside systemctl show muster-sync@prod --value --property NRestarts
	inside systemctl stop source
	inside rm /etc/muster/{k8s.token,sync-prod.env}
}

# check_upgrade_and_removal UPGRADE REMOVE
check_upgrade_and_removal() {
	echo "--- An upgrade keeps the process and the settings. A removal stops the node, and keeps its data."
	local process
	process=$(unit MainPID)
	inside sh -c "echo '# edited' >>/etc/muster/muster.yaml"
	want 'Restart one node at a time.*The syncs are still running' inside sh -c "$1"
	want "^$process\$" unit MainPID
	want '^enabled' unit UnitFileState
	want '# edited' inside cat /etc/muster/muster.yaml
	inside sh -c "$2"
	want '^inactive' inside systemctl show muster-sync@prod --value --property ActiveState
	want '^not-found' unit LoadState
	want '^inactive' unit ActiveState
	want '^$' inside find /usr/bin /usr/share/doc /etc/systemd -name '*muster*'
	inside test -s /var/lib/muster/raft/raft.db
}

check_cluster() {
	echo "--- Wrong settings fail the check, and no node starts."
	inside dpkg --install /packages/muster.deb
	inside sed -i 's/^#bootstrap-expect: 3/bootstrap-expect: three/' /etc/muster/muster.yaml
	! inside systemctl start muster 2>/dev/null || fail "the node starts with wrong settings"
	want '^0$' unit ExecMainPID
	await 'line [0-9]+: bootstrap-expect' inside journalctl --unit muster
	inside systemctl stop muster

	echo "--- The first of three nodes says what it waits for, and does not delay the boot."
	inside sed -i 's/: three/: 3/' /etc/muster/muster.yaml
	inside systemctl enable muster
	inside systemctl stop multi-user.target
	inside systemctl start multi-user.target
	await '1 of 3 expected voters' unit StatusText
	want '^activating' unit ActiveState
	want '^infinity' unit TimeoutStartUSec

	echo "--- It is ready when the others run. After a restart, it is ready again."
	local n
	for n in 1 2; do
		inside systemd-run --no-block --unit "other$n" --property Type=notify muster server --node-id "other$n" --data-dir "/tmp/other$n" \
			--http-addr "127.0.0.1:73${n}0" --peer-addr "127.0.0.1:73${n}1" --gossip-addr "127.0.0.1:73${n}2" \
			--bootstrap-expect 3 --join 127.0.0.1:7302
	done
	await '^active' unit ActiveState
	inside systemctl restart muster
	inside curl -fsS -o /dev/null http://127.0.0.1:7300/readyz
	inside systemctl stop muster other1 other2
	want '^success' unit Result
	inside dpkg --purge muster
}

# The rpm is installed on Debian, whose database of rpm knows no other packages.
check_rpm() {
	build_release
	rpm -qlp "$rpm"
	boot
	inside userdel muster 2>/dev/null || true
	inside rpm --install --nodeps /packages/muster.rpm
	inside rpm --verify --nodeps muster
	check_node
	check_sync
	check_upgrade_and_removal 'rpm --upgrade --force --nodeps /packages/muster.rpm' 'rpm --erase muster'
	want '# edited' inside cat /etc/muster/muster.yaml.rpmsave
	inside rm -r /etc/muster /var/lib/muster
}

##### The guide "Your services on machines"

# One machine has all addresses of the guide. The software that the guide expects is installed only in the copy.
check_guide() {
	build_release
	boot
	mkdir -p "$scratch/debs/partial"
	apt-get -qq install --yes --reinstall --download-only --no-install-recommends -o Dir::Cache::archives="$scratch/debs" \
		busybox-static dbus docker.io nginx python3 sudo systemd-resolved >/dev/null
	cp "$scratch"/debs/*.deb examples/integrations/systemd-resolved.conf "/proc/$init/root/packages/"
	inside bash -s <test/packages/prepare-guide.sh
	MUSTER_MACHINE=$init go -C test test -count=1 -v -run TestServicesOnMachines ./docs

	echo "--- The example for systemd-resolved works."
	inside systemctl start muster
	inside muster register example --address 127.0.0.9 --port 80
	inside cp /packages/systemd-resolved.conf /etc/systemd/resolved.conf.d/muster.conf
	inside systemctl restart systemd-resolved
	await 127.0.0.9 inside getent hosts example.service.consul

	echo "--- A removal stops the sync and the proxy."
	inside dpkg --purge muster
	want '^$' inside systemctl list-units --no-legend --state active 'muster*'
}

##### The image

buildah() { command buildah --storage-driver vfs --root "$scratch/images" --runroot "$scratch/run" "$@"; }

# The check uses no registry. In place of the image golang, the build stage gets this machine's /usr, Go and caches of Go.
check_image() {
	local base root
	base=$(buildah from scratch)
	root=$(buildah mount "$base")
	mkdir -p "$root/etc/ssl/certs" "$root/tmp"
	cp /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/certs/"
	ln -s usr/{bin,lib,lib64} "$root/"
	buildah config --env PATH=/goroot/bin:/usr/bin --env GOMODCACHE=/modules --env GOCACHE=/cache --env GOPROXY=off "$base"
	buildah commit --quiet "$base" golang-stand-in

	go mod download
	buildah build --isolation chroot --pull-never --build-arg GO_IMAGE=localhost/golang-stand-in --tag muster:0.1.0 \
		--volume /usr:/usr:ro --volume "$(go env GOROOT):/goroot:ro" \
		--volume "$(go env GOMODCACHE):/modules" --volume "$(go env GOCACHE):/cache" .
	want '^65532:65532 \[/usr/local/bin/muster\]' \
		buildah inspect --type image --format '{{.OCIv1.Config.User}} {{.OCIv1.Config.Entrypoint}}' muster:0.1.0

	local container size
	container=$(buildah from --pull-never muster:0.1.0)
	root=$(buildah mount "$container")
	size=$(du -sm --apparent-size "$root" | cut -f1)
	echo "The image has $size MiB."
	((size < 50)) || fail "want less than 50 MiB"
	want '^65532:65532 700' stat -c '%u:%g %a' "$root/var/lib/muster"
	want '^1777' stat -c %a "$root/tmp"
	check_licences "$root/usr/local/bin/muster" "$root/usr/share/doc/muster/THIRD_PARTY_LICENSES"

	local run=(buildah run --isolation chroot "$container" -- muster)
	want "^muster v[^ +]+ \($revision," "${run[@]}" version

	# A network namespace frees the default ports, and the end of a pid namespace stops the node.
	export scratch
	export -f fail want await buildah try_node
	unshare --net --pid --mount-proc --kill-child bash -euc 'try_node "$@"' - "${run[@]}"
	want '^65532' stat -c %u "$root/var/lib/muster/raft/raft.db"
}

try_node() {
	ip link set lo up
	"$@" server --data-dir /var/lib/muster --insecure --http-addr 0.0.0.0:7300 --advertise-http 127.0.0.1:7300 </dev/null &
	await '' curl -fsS http://127.0.0.1:7300/readyz
	"$@" register payments --id p1 --address 10.0.0.7 --port 8080
	want 10.0.0.7 "$@" discover payments
}

#####

cleanup() {
	local status=$?
	if [[ -n $init ]]; then
		((status == 0)) || inside journalctl --no-pager --lines 40 || true
		kill -KILL "$init" || true
	elif [[ -n $namespaces ]]; then
		cat "$scratch/boot.log"
		kill -KILL "$namespaces" || true
	fi
	wait
	[[ -z $cgroup ]] || find "$cgroup" -depth -type d -delete
	rm -rf --one-file-system "$scratch"
}

(($#)) || set -- release deb rpm guide image
for part; do
	[[ $part =~ ^(release|deb|rpm|guide|image)$ ]] || fail "usage: test/packages/check.sh [release] [deb] [rpm] [guide] [image]"
done
((EUID == 0)) || fail "run this as root"
for tool in buildah curl git go goreleaser ip jq lintian pgrep python3 rpm systemd-analyze; do
	type -P "$tool" >/dev/null || fail "$tool is missing: conda-forge has goreleaser, and Debian has the others"
done

scratch=$(mktemp -d -t muster-packages-XXXXXX)
init='' namespaces='' cgroup=''
trap cleanup EXIT
git clone --quiet "$here/../.." "$scratch/clone"
cd "$scratch/clone"
git remote remove origin
revision=$(git rev-parse HEAD)
arch=$(go env GOARCH)

for part; do
	printf '\n=== %s\n' "$part"
	"check_$part"
done
printf '\n=== all passed in %d s\n' "$SECONDS"
