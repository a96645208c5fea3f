// Package lb chooses one instance of a service for each call.
//
// A [Balancer] watches the services that it is used for. It chooses among their healthy instances
// with one of several strategies, see [Strategies]. It counts the calls in flight, and measures
// latency and failures.
//
// When instances change, the balancer works out which of them are candidates: it considers zones,
// ejection and circuit breakers. Calls do not wait for that.
//
// # Guarantees
//
//   - When a watch of the source is asked for the next snapshot, the last one is in use.
//     Instances that it removed are no longer chosen.
//   - With [Local], a call sees every change of the registry that has returned before it.
//   - If the source fails, the last instances stay in use.
//     If the source reports that there are none, the balancer has none.
//   - While more than half of the instances in use are unhealthy only because their lease expired,
//     they stay in use. Each is dropped at its first failed connection.
//   - With the default strategy, a weight is a share of the calls. An instance that fails or hangs
//     loses its calls, even if it has the highest weight, or fails faster than the others respond.
//   - With every strategy, a version gets the share that the policy of its service gives it, as
//     long as it accepts connections.
//   - Calls that wait for long, such as uploads and long polls, do not keep others away from an
//     instance that still responds.
//   - Open circuit breakers reject a call only if the connections to all instances time out. Each
//     instance then still gets one call at a time, until it accepts a connection.
//   - All state of a service is freed when the service is idle.
//
// The package makes no calls and no retries. Packages client/mesh and client/grpcresolver do, and
// use this package.
package lb
