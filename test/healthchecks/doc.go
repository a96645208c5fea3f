// Package healthchecks tests health checks with real processes: a cluster of three nodes, and instances that are
// killed, cut off or flapping. It also measures the cost of many checks.
//
// Nodes and instances run in network namespaces of their own. On machines without them, the tests are skipped.
package healthchecks
