// Package cluster selects the instances that package registrar copies from the Muster cluster at
// another site. It watches both the local and the remote cluster, and never writes to the remote
// one. It follows these rules:
//
//  1. A service is copied only while it has no healthy local instance. Instances copied from other
//     sites do not count as local. A service that runs at both sites therefore fails over and back,
//     and one that runs only at the remote site is always copied.
//  2. Only instances that the remote site's DNS would return are copied, so a rollback at that site
//     also takes effect locally.
//  3. Instances that the remote site itself copied from another site are skipped, so syncing in
//     both directions cannot create a loop.
//  4. While the remote cluster cannot be read, the sync uses the last list of instances it
//     received, even for a new failover. If it has not received a list yet, it keeps the healthy
//     instances that were copied earlier. Rule 1 applies in both cases.
//  5. While the local cluster cannot be read, the sync only sends heartbeats.
//
// Rules 1 to 3 are implemented in what_to_copy.go, and rules 4 and 5 in source.go. The code that
// watches a cluster is in view.go.
package cluster
