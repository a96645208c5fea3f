package fsm

import (
	"bytes"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// The test measures the heap, because an estimate does not notice a short string that keeps a whole registration in
// memory.
func TestInstancesThatAreGoneTakeLimitedMemory(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	forms := map[string]struct{ jobs, services, nameBytes, metadata, maxMiB int }{
		"long names":                {jobs: 8_000, services: 8_000, nameBytes: registry.MaxNameBytes, maxMiB: 10},
		"large metadata":            {jobs: 200, services: 200, nameBytes: 8, metadata: 60, maxMiB: 7},
		"few services with new IDs": {jobs: 3_000, services: 500, nameBytes: 8, metadata: 4, maxMiB: 9},
	}
	for name, form := range testutil.ShortCases(t, forms, "large metadata") {
		t.Run(name, func(t *testing.T) {
			metadata := map[string]string{}
			for n := range form.metadata {
				metadata[fmt.Sprint(n)] = strings.Repeat("x", 1000)
			}
			const together = 100
			before, m := liveHeap(), newMachine()
			for from := 0; from < form.jobs; from += together {
				var come, leave Write
				for n := from; n < from+together; n++ {
					i := registry.Instance{
						Service: fmt.Sprintf("%0*d", form.nameBytes, n%form.services),
						ID:      fmt.Sprintf("%0*d", form.nameBytes, n),
						Address: "10.0.0.1", Port: 80, Metadata: metadata,
					}
					come.Operations = append(come.Operations, operation.Register{Instance: i.Normalize()})
					leave.Operations = append(leave.Operations, operation.Deregister{Service: i.Service, ID: i.ID})
				}
				mustApply(t, m, entryOf(m.Applied()+1, come))
				mustApply(t, m, entryOf(m.Applied()+1, leave))
			}
			runtime.GC() // Pools of buffers are emptied by the second collection.
			got := liveHeap() - before
			t.Logf("%d KiB", got>>10)
			if got > form.maxMiB<<20 || m.Catalog().State().Len() != 0 {
				t.Errorf("a registry with %d instances takes %d MiB, want none and at most %d MiB",
					m.Catalog().State().Len(), got>>20, form.maxMiB)
			}
		})
	}
}

// The size limits grow and shrink with the registry, also within a batch of entries.
func TestAllNodesRemoveTheSameRecords(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	const together, batches = 500, 12
	var entries []*raft.Log
	for n := range 2 * batches {
		w := Write{Key: fmt.Sprint("k", n)}
		for k := range together {
			i := registry.Instance{
				Service: "jobs", ID: fmt.Sprintf("%0128d", n%batches*together+k), Address: "10.0.0.1", Port: 80,
			}
			if n < batches {
				w.Operations = append(w.Operations, operation.Register{Instance: i.Normalize()})
			} else {
				w.Operations = append(w.Operations, operation.Deregister{Service: i.Service, ID: i.ID})
			}
		}
		entries = append(entries, entryOf(uint64(n+1), w))
	}
	single, stopped, late := remembering(t, manyKeys), remembering(t, manyKeys), newMachine()
	for _, entry := range entries {
		single.Apply(entry)
	}
	stopped.ApplyBatch(entries[:len(entries)-1])
	if err := late.Restore(io.NopCloser(bytes.NewReader(stateBytes(t, stopped)))); err != nil {
		t.Fatal(err)
	}
	late.Apply(entries[len(entries)-1])
	want, got := single.State(), late.State()
	if want.History().First() == 0 || want.Idempotency().First() == 0 {
		t.Fatal("no size limit was reached")
	}
	if got.History().Hash() != want.History().Hash() || got.Idempotency().Hash() != want.Idempotency().Hash() {
		t.Errorf("after one batch and a snapshot: %d transitions and %d keys, want the same %d and %d as after "+
			"single entries",
			got.History().Len(), got.Idempotency().Len(), want.History().Len(), want.Idempotency().Len())
	}
}
