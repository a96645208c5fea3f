// Package upgrade tests a rolling upgrade of a three-node cluster. The old version is built from
// the Git history. During the upgrade, both old and new clients write to the registry, keep
// instances registered and call those instances.
//
// Run it with `FROM=REVISION scripts/long.sh upgrade`. FROM defaults to the latest release, or to
// HEAD if there are no releases yet.
package upgrade
