// Package watch builds the events of a watch, which bring a client from its position to the newest
// state.
//
// A client has a position and no queue. When its connection is ready for more events, a [Cursor]
// reads the changes since the position from the change log of the state. So a slow client uses
// memory only for its unread events and skips changes that were undone, and a client can continue
// on any node. Clients with the same query share the encoded events.
//
// This package does not wait and reads no clock. Package node does both.
//
// This package is part of the Muster server. It is not a stable API.
package watch
