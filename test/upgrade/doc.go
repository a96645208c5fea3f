// Package upgrade tests the steps of docs/guides/upgrade.md with real processes: a rolling upgrade
// of a secure cluster from the latest release, and each way back. Clients of both versions use the
// cluster throughout. The old version is built from the Git history.
//
// Run it with `.ci/full upgrade`. MUSTER_UPGRADE_FROM sets another revision to start from.
package upgrade
