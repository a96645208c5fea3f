// Package cluster implements failover between sites. It watches a local and a remote Muster cluster
// and decides which remote instances to copy into the local cluster. The registrar package then
// registers the copies. The remote cluster is never modified.
//
// The following rules apply:
//
//  1. A service is copied only while it has no healthy local instance. Copies do not count as local
//     instances. If a service runs at both sites, traffic fails over to the remote site and fails
//     back when a local instance recovers. If a service runs only at the remote site, it is always
//     copied.
//  2. An instance is copied only if a DNS lookup at the remote site would return it. For example,
//     if the remote site rolls back a version, the local site stops using that version too.
//  3. Copies are never copied again, so syncing in both directions cannot create a loop.
//  4. While the remote cluster is unavailable, failover uses the last known remote instances. If
//     the remote cluster has been unreachable since startup, healthy copies from an earlier run are
//     kept. In both cases, the copies are removed once the service has a healthy local instance.
//  5. While the local cluster cannot be read, the existing copies are kept alive with heartbeats
//     but are not changed.
//
// Rules 1 to 3 are implemented in what_to_copy.go, and rules 4 and 5 in source.go. The code that
// watches a cluster is in view.go.
package cluster
