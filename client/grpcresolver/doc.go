// Package grpcresolver connects gRPC clients to services by name. The target muster:///payments is
// the service payments. A port in the target has no effect, because the registry knows the port of
// each instance.
//
// The resolver watches a service and passes its healthy instances to gRPC, which keeps one
// connection to each. The balancer chooses one of the ready connections for each call, with the
// strategies of package lb. Both work with any [lb.Source], such as a client.Client.
//
// The balancer reports instances without a ready connection to its [lb.Balancer] as unhealthy.
// So calls use only ready connections, but the measurements of an instance are kept while it
// reconnects.
//
// # Guarantees
//
//   - When a watch of the source is asked for the next snapshot, no call chooses an instance that
//     the last one removed. Running calls continue.
//   - If the source fails, the last instances stay in use.
//   - If most leases of a service expire together, its instances stay in use until a connection to
//     them fails; see package lb.
//
// Retries are configured in the service config of gRPC, see [WithServiceConfig].
package grpcresolver
