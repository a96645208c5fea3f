// Package check lets the nodes of a cluster check service instances together.
//
// Every node has a [Checker] with a [Scheduler]. Each instance is assigned to one node, which runs
// the checks of the instance. If the instance does not respond, the node asks two others to check
// it as well. When the status of a check has to change, the node reports a [Result] to the leader.
// The leader's [Evaluator] writes the new status to the Raft log.
//
// # Limits
//
// A broken network must not look like broken instances. Therefore:
//
//   - An instance that refuses connections or does not respond becomes unhealthy only if a second
//     node can't reach it either. So a node that has lost its network takes no instance out of
//     discovery.
//   - Timeouts take out at most a fifth of the instances of a service in a zone per minute, unless
//     a third of the service's instances have responded since the timeouts began.
//   - An instance that failed several times within a few minutes must pass its checks for a while
//     before it returns.
//
// A node reports a result again at every run until the registry shows the new status. Reports may
// therefore get lost, and a new leader needs no state from the previous leader.
//
// This package is part of the Muster server. It is not a stable API.
package check
