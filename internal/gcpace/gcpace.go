// Package gcpace adapts the garbage collector to the size of the heap. With a fixed GOGC, either a
// small heap is collected too often, or a large one takes too much memory.
package gcpace

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/musterhq/muster/internal/concurrent"
)

// Start calls percent now and after garbage collections, until stop is called. The result says how
// much the heap may grow until the next collection. The environment variable GOGC takes precedence.
func Start(percent func() int) (stop func()) {
	return concurrent.Start(context.Background(), func(ctx context.Context) {
		for ctx.Err() == nil {
			collected := nextCollection()
			if growth := percent(); os.Getenv("GOGC") == "" {
				debug.SetGCPercent(growth)
			}
			concurrent.Receive(ctx, collected)
		}
	})
}

// LiveHeap returns how many bytes of the heap were in use at the last garbage collection.
func LiveHeap() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// nextCollection returns a channel that is closed after the next garbage collection, or after the
// one that follows it.
func nextCollection() <-chan struct{} {
	collected := make(chan struct{})
	garbage := new([32]byte) // Go's tiny allocator frees smaller objects only in groups.
	runtime.AddCleanup(garbage, func(c chan struct{}) { close(c) }, collected)
	return collected
}
