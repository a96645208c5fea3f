// Package concurrent runs functions at the same time, so that none outlives its owner.
package concurrent

import (
	"context"
	"sync"
)

// Start runs each task on a goroutine of its own. The function stop ends their context and waits until all have returned.
// It can be called more than once.
func Start(ctx context.Context, tasks ...func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for _, task := range tasks {
		running.Go(func() { task(ctx) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// AskAll asks all nodes at the same time, waits for all, and returns the answers that came without an error.
func AskAll[ID comparable, T any](nodes []ID, ask func(ID) (T, error)) map[ID]T {
	answers := make(map[ID]T, len(nodes))
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, id := range nodes {
		calls.Go(func() {
			if answer, err := ask(id); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[id] = answer
			}
		})
	}
	calls.Wait()
	return answers
}

// Notify wakes the receiver of a channel with a buffer of one. It never blocks: if a signal is waiting already, it adds none.
func Notify(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
