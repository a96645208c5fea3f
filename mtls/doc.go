// Package mtls is mutual TLS between services: an [Identity] that renews its certificate, the
// caller's side of a connection, and the [Server] that decides who may call. TLS lies beneath HTTP,
// so all other code sees an ordinary connection.
//
// The protocol is TLS 1.3 with SPIFFE certificates. In TLS 1.3, a caller finishes its handshake
// before the server has seen the caller's certificate. So the caller could not tell a refusal from
// a lost request. Therefore, if both sides offer the ALPN protocol muster/1, the server sends one
// status byte after the handshake, and the caller sends nothing before it. Other clients get no
// byte, and a TLS alert if they are refused.
//
// docs/decisions/0035-mutual-tls.md has the reasons for the other rules.
package mtls
