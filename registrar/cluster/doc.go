// Package cluster implements failover between sites. It selects instances from a remote Muster
// cluster, and package registrar copies them into the local one. The package watches both clusters,
// but never writes to the remote one. It follows these rules:
//
//  1. A service is copied only while it has no healthy local instance. Copies do not count as local
//     instances. If a service runs at both sites, traffic fails over to the remote site and returns
//     when a local instance recovers. If a service runs only at the remote site, it is always
//     copied.
//  2. An instance is copied only if the remote site's DNS would return it. A rollback at the remote
//     site therefore also takes effect locally.
//  3. Copies are never copied again, so syncing in both directions cannot create a loop.
//  4. While the remote cluster is unavailable, the sync works from the last known list of remote
//     instances, and can still start a failover. If there is no such list yet, the sync keeps the
//     existing healthy copies. Rule 1 applies in both cases.
//  5. While the local cluster cannot be read, the sync sends heartbeats but makes no changes.
//
// Rules 1 to 3 are implemented in what_to_copy.go, and rules 4 and 5 in source.go. The code that
// watches a cluster is in view.go.
package cluster
