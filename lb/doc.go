// Package lb implements client-side load balancing across the instances of a service.
//
// A [Balancer] watches each service that it is asked about and selects one of its healthy instances
// for every call, using one of several [Strategies]. It tracks the in-flight calls, latency and
// failures of each instance.
//
// When the instances change, the balancer recomputes the set of candidates, taking zones, outlier
// detection and circuit breakers into account. Calls do not block while this happens.
//
// # Guarantees
//
//   - The balancer applies each snapshot from its [Source] before it requests the next one. Once a
//     snapshot is applied, the instances that it removed are no longer selected.
//   - With [Local], a call observes every registry change that completed before the call began.
//   - If the source fails, the balancer keeps using the last known instances. If the source reports
//     that there are no instances, the balancer stops using the previous ones.
//   - If more than half of the instances in use are unhealthy only because their leases expired,
//     they stay in rotation. Each one is removed as soon as a connection to it fails.
//   - With the default strategy, traffic is distributed in proportion to weight. Traffic shifts
//     away from an instance that fails or hangs, even if it has the highest weight or its failures
//     make it look fast.
//   - With every strategy, each version receives the share of traffic that the service's policy
//     assigns to it, as long as it accepts connections.
//   - Long-running calls, such as uploads and long polls, do not divert traffic from an instance
//     that is still responding.
//   - Open circuit breakers reject a call only if connections to all instances are timing out. Even
//     then, each instance receives one call at a time until it accepts a connection.
//   - All state for a service is released when the service becomes idle.
//
// This package does not send or retry calls itself. The client/mesh and client/grpcresolver
// packages build on it to do that.
package lb
