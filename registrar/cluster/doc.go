// Package cluster copies services from the Muster cluster of another site, as a source for package
// registrar. It watches both clusters, and only reads the other one.
//
//  1. A service is copied only while it has no healthy instance here, apart from copies from other
//     sites. So a service that runs at both sites fails over and back, and one that runs only at the
//     other site is always copied.
//  2. Only what the other site's DNS would return is copied. So a rollback there holds here too.
//  3. A copy from another site is never copied, so syncs in both directions form no loop.
//  4. While the other cluster can't be read, its last list applies, also to a failover that begins
//     later. A sync that has no list keeps the healthy copies that it finds. Rule 1 holds in both
//     cases.
//  5. While this cluster can't be read, the sync sends only heartbeats.
//
// Rules 1 to 3 are in what_to_copy.go, and rules 4 and 5 in source.go. view.go watches a cluster.
package cluster
