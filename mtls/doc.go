// Package mtls implements mutual TLS between services. An [Identity] holds a service's certificate
// and renews it automatically. A [Server] authorizes incoming callers. The package also implements
// the client side of the handshake. TLS is handled below the HTTP layer, so all other code sees an
// ordinary connection.
//
// The protocol is TLS 1.3 with SPIFFE certificates. In TLS 1.3, the client completes its handshake
// before the server has seen the client certificate, so the client cannot distinguish a rejection
// from a lost request.
//
// Muster solves this with the muster/1 ALPN protocol. If both sides offer it, the server sends one
// status byte after the handshake to accept or reject the client. The client waits for that byte
// before sending any data. If a client does not offer muster/1, the server sends no status byte and
// signals a rejection with a TLS alert.
//
// See docs/decisions/0035-mutual-tls.md for the rationale behind the rest of the design.
package mtls
