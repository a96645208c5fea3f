// Package pool keeps the HTTP connections to one address.
//
// [net/http.Transport] hides its connections, and sends some requests again by itself. Here,
// getting a connection and sending a request are separate steps. So an error of [Pool.Get] means
// that nothing was sent, and only the user of the pool repeats a request.
//
// A [Conn] speaks the protocol. [DialClientConn] returns one of net/http, and the proxy has its own
// for HTTP/1.
package pool
