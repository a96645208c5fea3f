// Package grpcresolver connects gRPC clients to services by name. For example, the target
// muster:///payments resolves to the payments service, and so does
// muster:///payments.service.muster. The target muster:///v2.payments.service.muster resolves to
// its instances with the tag v2. Any port in the target is ignored, because the registry supplies
// the port of each instance.
//
// The package provides a gRPC resolver and a balancer. The resolver watches a service through an
// [lb.Source], such as a client.Client, and passes the healthy instances to gRPC. gRPC maintains
// one connection to each instance. For every call, the balancer picks a ready connection using a
// strategy from package lb.
//
// While an instance is reconnecting, the balancer avoids it but keeps its statistics.
//
// With [DialOptions] on the client and [ServerOption] on the server, calls are traced with the
// global OpenTelemetry providers. The balancer records the same metrics as that of package mesh.
//
// # Guarantees
//
//   - The resolver finishes applying one update before it reads the next from the source.
//   - Once an update has removed an instance, that instance receives no new calls. In-flight calls
//     are not interrupted, unless its machine stops responding. Then they fail within about 30
//     seconds.
//   - If the source fails, the last known instances remain in use.
//   - If the leases of most instances expire at once, the resolver assumes that heartbeats are
//     being lost. Each expired instance is kept in rotation unless a connection to it has failed
//     since about its last heartbeat.
//   - If the key, zone or version of a call prefers an instance that has just begun to connect, the
//     call waits for it, but for at most a second or half of its time.
//   - Unary calls follow the timeouts and retries of the service's policy, unless the gRPC service
//     config sets either; see [WithServiceConfig]. Under the policy, a call that may have reached
//     an instance is retried only if the policy or the caller declares it idempotent; see
//     [Retryable].
package grpcresolver
