// Package upgrade builds an earlier version from the Git history, and upgrades three of its nodes one by one.
// Meanwhile, clients of both versions write, keep instances registered and call them. Run it with `FROM=REVISION
// scripts/long.sh upgrade`. The default is the latest release, or HEAD while there is none.
package upgrade
