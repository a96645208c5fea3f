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
//     instances from discovery. In a single-node cluster, no confirmation is required.
//   - Removals caused by check timeouts are rate limited. Each minute, timeouts can remove up to
//     20% of a service's instances in a zone (at least one). The limit applies only while fewer
//     than a third of the service's instances are responding, which suggests a network failure.
//   - A flapping instance must pass its checks for 30 seconds to 5 minutes before it returns to
//     discovery. An instance is flapping if it becomes unhealthy three times within 5 minutes.
//
// A node resends its result after every check until the registry reflects the new status. Lost
// reports are therefore harmless, and a new leader does not need any state from its predecessor.
//
// This package is part of the Muster server. It is not a stable API.
package check
