// Package watch builds the events that bring a watching client from its current position up to the
// latest state.
//
// The server tracks a position for each client instead of queuing events. When the connection is
// ready for more events, a [Cursor] reads the changes since that position from the state's change
// log.
//
// This design has several benefits:
//
//   - A slow client uses server memory only for the events that it has not read yet.
//   - A client that falls behind skips changes that have since been undone.
//   - Any client can resume on any node.
//   - Clients with identical queries share the encoded events.
//
// This package never blocks or reads the clock; package node is responsible for both.
//
// This package is part of the Muster server. It is not a stable API.
package watch
