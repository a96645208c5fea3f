// Package lb implements client-side load balancing across the instances of a service.
//
// A [Balancer] selects a healthy instance for each call, using one of several [Strategies]. It
// starts watching a service on first use, and tracks the in-flight calls, latency and failures of
// each instance.
//
// When the instances change, the balancer updates the set of candidates, taking zones, outlier
// detection and circuit breakers into account. Calls do not block while this happens.
//
// # Guarantees
//
//   - The balancer reads snapshots of a service's instances from its [Source], one at a time. By
//     the time it requests the next snapshot, it has stopped selecting any removed instances.
//   - If the source is [Local], a call observes every registry change that completed before the
//     call began.
//   - If the source fails, the balancer keeps using the last known instances. An empty snapshot is
//     not a failure: it removes all instances.
//   - If more than half of the instances in rotation lose their leases at about the same time, the
//     balancer assumes that their heartbeats are not getting through. It keeps using each expired
//     instance unless a connection to it has failed since about its last heartbeat, or it is
//     unhealthy for another reason.
//   - The default strategy distributes traffic in proportion to weight. It shifts traffic away from
//     an instance that fails or hangs, even if the instance has the highest weight or returns its
//     errors quickly.
//   - Fast responses that blame the request, such as status 404, never earn an instance more calls
//     than round robin would send to it.
//   - Every strategy honors the policy's traffic split between versions. A version loses its share
//     only if it has no healthy instance that accepts connections.
//   - Long-running calls, such as uploads and long polls, do not divert traffic from an instance
//     that is still responding.
//   - Open circuit breakers do not cause the first try of a call to be rejected, unless connections
//     to all instances are timing out. In that case, the balancer lets one call at a time through
//     to each instance to detect recovery.
//   - The balancer releases its state for a service that is no longer being called.
//
// This package does not send or retry calls itself. The client/mesh and client/grpcresolver
// packages build on it to do that.
//
// # Compatibility
//
// Some names are exported only because those packages need them. The documentation of each such
// name ends with "It is for Muster's own use and may change in any release." Applications should
// not use these names, and should not implement [Source], which may gain methods.
package lb
