// Package workload provides the clients that exercise a cluster while a test injects faults.
//
//   - [Writers] each write to their own instances and check that no acknowledged write is lost.
//   - A [Round] runs several clients that read and write the same few instances. It checks that
//     their calls are linearizable.
//   - [Watchers] check that watches miss no events.
//
// [Round] and [Watchers] can also run in virtual time, because the test controls how they connect
// to a node.
package workload

import (
	"context"
	"sync"
	"testing"
)

// group has the goroutines of some clients. They run until Stop is called or the test ends.
type group struct {
	t       *testing.T
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func newGroup(t *testing.T) *group {
	ctx, cancel := context.WithCancel(t.Context())
	g := &group{t: t, ctx: ctx, cancel: cancel}
	t.Cleanup(g.Stop)
	return g
}

// Stop stops the clients and waits for them. It cancels no write or read, so that their outcome is known.
func (g *group) Stop() {
	g.cancel()
	g.running.Wait()
}
