// Package parity tests that all ways of calling a service behave alike: client/mesh,
// client/grpcresolver, and the proxy with HTTP and with gRPC. One table lists the situations, and
// the differences that are intended.
//
// Everything runs in the test process, but in real time, because the proxy needs real sockets.
package parity
