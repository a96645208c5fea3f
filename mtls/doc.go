// Package mtls implements mutual TLS between services. It provides an [Identity] that renews its
// own certificate, the client side of the handshake, and a [Server] that authorizes callers. TLS is
// handled below the HTTP layer, so all other code sees an ordinary connection.
//
// The protocol is TLS 1.3 with SPIFFE certificates. In TLS 1.3, the client completes its handshake
// before the server has seen the client certificate, so the client cannot distinguish a rejection
// from a lost request. To solve this, when both sides offer the muster/1 ALPN protocol, the server
// sends a single status byte after the handshake, and the client waits for it before sending any
// data. Other clients do not receive the status byte, and are rejected with a TLS alert instead.
//
// See docs/decisions/0035-mutual-tls.md for the rationale behind the rest of the design.
package mtls
