// Package watch builds the events that keep a watching client up to date.
//
// Instead of queuing events, the server remembers each client's position in the change log. When
// the connection is ready for more events, a [Cursor] reads the changes made since that position.
//
// This design has several benefits:
//
//   - Events do not pile up on the server when a client is slow.
//   - A client that falls behind receives only the net changes.
//   - Any client can resume on any node.
//   - Clients with identical queries share the encoded events.
//
// This package never blocks or reads the clock. Package node handles all waiting and timeouts.
//
// This package is part of the Muster server. It is not a stable API.
package watch
