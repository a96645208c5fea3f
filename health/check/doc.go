// Package check distributes health checks across the nodes of a cluster.
//
// Every node runs a [Checker] with a [Scheduler]. Each instance is assigned to one node, which runs
// its checks. If the instance does not respond, that node asks two other nodes to confirm the
// failure. When the status of a check needs to change, the node reports a [Result] to the leader,
// whose [Evaluator] writes the new status to the Raft log.
//
// # Safeguards
//
// A network failure must not be mistaken for a failure of the instances, so the following rules
// apply:
//
//   - An instance that refuses connections or does not respond is marked unhealthy only if a second
//     node cannot reach it either. A node that loses network connectivity therefore cannot remove
//     instances from discovery.
//   - In each zone, timeouts can remove at most one fifth of a service's instances from discovery
//     per minute. This limit is lifted when the network is evidently working, that is, when a third
//     of the service's instances have responded since the first timeout.
//   - An instance that fails several times within a few minutes must keep passing its checks for
//     some time before it becomes discoverable again.
//
// A node resends its result after every check until the registry reflects the new status. Lost
// reports are therefore harmless, and a new leader does not need any state from its predecessor.
//
// This package is part of the Muster server. It is not a stable API.
package check
