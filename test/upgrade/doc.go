// Package upgrade builds an earlier version from the Git history and tests a rolling upgrade of a
// three-node cluster from it. During the upgrade, clients of both versions write, keep instances
// registered and call them.
//
// Run it with `FROM=REVISION scripts/long.sh upgrade`. FROM defaults to the latest release, or to
// HEAD if there are no releases yet.
package upgrade
