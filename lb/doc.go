// Package lb chooses one instance of a service for each call.
//
// A [Balancer] watches the services that it is used for. It chooses among their healthy instances with one of several
// strategies, see [Strategies]. Depending on the strategy, it counts the calls in flight and measures latency and
// failures.
//
// When instances change, the balancer works out which of them are candidates: it considers zones, subsets, outlier
// ejection, circuit breakers and slow start. It publishes the candidates behind one atomic pointer, so that choosing an
// instance takes no lock.
//
// # Guarantees
//
//   - [Service.Acquire], [Call.Done] and [Balancer.SelectInstance] allocate nothing. [Balancer.Pick] allocates once.
//   - When a watch of the source is asked for the next snapshot, the last one is in use. Instances that it removed are no
//     longer chosen.
//   - With [Local], a call sees every change of the registry that has returned before it. The first calls after a change
//     take a lock to update the candidates.
//   - If the source fails, the last instances stay in use. If the source reports that there are none, the balancer has none.
//   - A failing instance gets fewer calls with the default strategy, even if it fails faster than the others respond.
//
// The package makes no calls and no retries. Packages client/mesh and client/grpcresolver do, and use this package.
package lb
