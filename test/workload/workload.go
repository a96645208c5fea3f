// Package workload provides the clients that exercise a cluster while a test injects faults.
//
//   - [Writers] runs clients that each write to their own instances. It checks that no acknowledged
//     write is lost.
//   - [Round] runs clients that read and write a small, shared set of instances. It checks that
//     their calls are linearizable.
//   - [Watchers] runs clients that watch services. It checks that they miss no events.
//   - [Calls] runs clients that call a service. It checks that no call fails.
//
// The test supplies the functions that [Round] and [Watchers] use to reach a node, so these two
// also work in simulations with a fake clock.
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
