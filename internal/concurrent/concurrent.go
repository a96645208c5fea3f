// Package concurrent provides small helpers for starting, stopping and coordinating goroutines.
package concurrent

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Start runs each task on a goroutine of its own. The function stop ends their context and waits
// until all have returned. It can be called more than once.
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

// ForEach calls f for each item on a goroutine of its own, and waits until all calls have returned.
func ForEach[T any](items []T, f func(T)) {
	var calls sync.WaitGroup
	for _, item := range items {
		calls.Go(func() { f(item) })
	}
	calls.Wait()
}

// AskAll asks all nodes at the same time, waits for all, and returns the responses that came
// without an error.
func AskAll[ID comparable, T any](nodes []ID, ask func(ID) (T, error)) map[ID]T {
	responses := make(map[ID]T, len(nodes))
	var mu sync.Mutex
	ForEach(nodes, func(id ID) {
		if response, err := ask(id); err == nil {
			mu.Lock()
			defer mu.Unlock()
			responses[id] = response
		}
	})
	return responses
}

// AskEnough asks all nodes at the same time, and returns how many have agreed. When enough nodes
// have agreed, it cancels the remaining calls. It waits until all calls have returned.
func AskEnough[ID any](ctx context.Context, nodes []ID, enough int, agrees func(context.Context, ID) bool) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var agreed atomic.Int64
	ForEach(nodes, func(id ID) {
		if agrees(ctx, id) && agreed.Add(1) == int64(enough) {
			cancel()
		}
	})
	return int(agreed.Load())
}

// Notify wakes the receiver of a channel with a buffer of one.
// It never blocks: if a signal is waiting already, it adds none.
func Notify(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}

// Receive waits until a channel has a value or is closed, and returns true.
// It returns false if ctx ends first.
func Receive[T any](ctx context.Context, from <-chan T) bool {
	select {
	case <-from:
		return true
	case <-ctx.Done():
		return false
	}
}

// AlignedDelay returns the time until the wall clock shows the next multiple of interval. That is
// more than 0, and at most interval.
//
// Loops that wait for it wake their process together. In an idle process, waking up costs more CPU
// time than what the loops do.
func AlignedDelay(interval time.Duration) time.Duration { return Align(interval, interval) }

// Align shortens a delay by less than step, so that it ends when the wall clock shows a multiple of
// step. The delay must be at least step.
func Align(delay, step time.Duration) time.Duration {
	now := time.Now()
	return now.Add(delay).Truncate(step).Sub(now)
}

// SleepAligned is like [Sleep] for the result of [AlignedDelay].
func SleepAligned(ctx context.Context, interval time.Duration) bool {
	return Sleep(ctx, AlignedDelay(interval))
}

// Sleep waits for d and returns true. If ctx ends first, Sleep returns false immediately.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	return Receive(ctx, timer.C) && ctx.Err() == nil
}
