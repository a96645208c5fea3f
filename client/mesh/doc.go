// Package mesh makes HTTP calls by service name. A request to http://payments/charge goes to a
// healthy instance of the service payments.
//
// [Transport] is an [net/http.RoundTripper]. It chooses an instance with package lb, retries on
// other instances, and records traces and metrics. [Handler] is the server side: it records traces
// and metrics, too. [Dialer] opens TCP connections for other protocols. If the source has an
// identity, calls to instances with an identity use mutual TLS.
//
// The URL keeps the name of the service, and only the connection goes to the address of the
// instance. So the Host header, the TLS server name, cookies and telemetry do not depend on the
// instance.
//
// # Guarantees
//
//   - With the default options, a call that net/http alone would complete against a working
//     instance gets the same response. The exception is a service whose connections have timed out:
//     each instance gets one call at a time until it has accepted a connection.
//   - A request that an instance may have received is sent again only if its method is idempotent,
//     or if the caller or the policy of the service allows it. By default, it is sent again at
//     most once. A request that was not sent can go to another instance, whatever its method.
//   - A retry goes to an instance that the call has not tried yet, if there is one.
//   - If the canary of a rollout responds to a GET or HEAD with status 500, only the baseline gets
//     the retry.
//   - The retries and hedges of a service stay within its budget, except for a request that is
//     sent again because a reused connection was closed.
//   - If a retry is not possible or has no response, the caller gets the last response. It gets an
//     error only if there was no response at all.
//   - A call is a load for its instance until the response headers arrive. The instance also counts
//     as failing if the body breaks off.
//
// The package does not follow redirects or keep cookies; that is the task of [net/http.Client].
//
// # Reading the code
//
// transport.go finds the service. call.go makes tries, and decides when a request is sent again.
// try.go has the three steps of a try: get a connection, send the request, receive the response.
// slow_connect.go and hedge.go add a try beside one that is slow.
package mesh
