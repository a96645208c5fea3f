// Package grpcresolver connects gRPC clients to services by name. For example, the target
// muster:///payments resolves to the payments service. Any port in the target is ignored, because
// the registry supplies the port of each instance.
//
// The resolver watches a service and passes its healthy instances to gRPC, which maintains one
// connection to each. For every call, the balancer picks one of the ready connections using a
// strategy from package lb. Both work with any [lb.Source], such as a client.Client.
//
// The balancer marks instances that have no ready connection as unhealthy in its [lb.Balancer].
// Calls therefore use only ready connections, while an instance's statistics survive a reconnect.
//
// # Guarantees
//
//   - The resolver applies each snapshot of a service before it requests the next one. Once a
//     snapshot is applied, new calls no longer go to the instances that it removed. In-flight calls
//     are not interrupted.
//   - If the source fails, the last known instances remain in use.
//   - If most of a service's leases expire at once, each instance remains in use until a connection
//     to it fails; see package lb.
//
// Retries are configured in the gRPC service config; see [WithServiceConfig].
package grpcresolver
