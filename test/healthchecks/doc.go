// Package healthchecks tests health checking with real processes, using a three-node cluster and
// instances that are killed, partitioned or flapping. It also measures the cost of running many
// checks.
//
// Each node and instance runs in its own network namespace. The tests are skipped if network
// namespaces are unavailable.
package healthchecks
