package fsm

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/history"
	"github.com/musterhq/muster/store/memlimit"
)

// BenchmarkExpireManyLeases expires 100,000 leases at the same time, with 512 operations per entry.
// The history is full at the start.
func BenchmarkExpireManyLeases(b *testing.B) {
	const leases, together = 100_000, 512
	for _, size := range []int{10, 1000, leases} {
		b.Run(fmt.Sprint("in services of ", size), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				m, entries := leased(b, leases, size, together)
				runtime.GC()
				b.StartTimer()
				for _, entry := range entries {
					m.Apply(entry)
				}
			}
		})
	}
}

// BenchmarkApplyTransition compares a health report that changes the status with one that changes only the output.
func BenchmarkApplyTransition(b *testing.B) {
	m, _ := leased(b, memlimit.MaxInstances, 1000, 512)
	mustApply(b, m, entryOf(1_000, writeOf(registerOp("orders", "i1", "1"))))
	index := uint64(1_000)
	run := func(name string, report func() Write) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				index++
				m.Apply(entryOf(index, report())) // encoding the entry costs the same in both
			}
		})
	}
	run("seen", func() Write { return flip("i1", index) })
	run("not seen", func() Write { return writeOf(reportOp("i1", "", registry.Healthy, fmt.Sprint(index))) })
}

// BenchmarkHistoryMemory measures the memory per transition when the history is full.
func BenchmarkHistoryMemory(b *testing.B) {
	b.Run("of as many instances", func(b *testing.B) {
		for b.Loop() {
			m, entries := leased(b, memlimit.MaxInstances, 1000, 512)
			for _, entry := range entries {
				m.Apply(entry)
			}
			reportHistorySize(b, m)
		}
	})
	b.Run("of a thousand instances", func(b *testing.B) {
		for b.Loop() {
			m := newMachine()
			for index := range uint64(memlimit.MaxInstances) {
				id := fmt.Sprint("10.0.0.1:", index%1000)
				if index < 1000 {
					m.Apply(entryOf(index+1, writeOf(registerOp("orders", id, "1"))))
					continue
				}
				status := []registry.Status{registry.Unhealthy, registry.Healthy}[index/1000%2]
				m.Apply(entryOf(index+1, writeOf(reportOp(id, "", status, "connection refused"))))
			}
			reportHistorySize(b, m)
		}
	})
}

// reportHistorySize measures the memory of the history by removing it.
func reportHistorySize(b *testing.B, m *Machine) {
	b.Helper()
	var with, without runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&with)
	p := *m.current.Load()
	n := p.History().Len()
	store.Set(&p, history.History{})
	m.current.Store(&p)
	m.history.Reset(p.History())
	runtime.GC()
	runtime.ReadMemStats(&without)
	b.ReportMetric(float64(with.HeapAlloc-without.HeapAlloc)/float64(n), "B/transition")
	runtime.KeepAlive(m)
}

// leased returns a machine with leases, and the entries that expire them.
func leased(tb testing.TB, leases, size, together int) (*Machine, []*raft.Log) {
	tb.Helper()
	m := newMachine()
	var entries []*raft.Log
	for from := 0; from < leases; from += together {
		var begin, end Write
		for n := from; n < min(from+together, leases); n++ {
			i := registry.Instance{
				Service: fmt.Sprintf(
					"service-%05d",
					n/size,
				), ID: fmt.Sprintf("10.0.%d.%d:8080", n/250, n%250), Address: "10.0.0.7", Port: 8080,
				Zone: "eu-1a", Tags: []string{"v2", "canary"},
				Metadata: map[string]string{"version": "2.3.1", "team": "billing"},
				Lease:    &registry.Lease{TTL: 3e9, DeregisterAfter: 6e11},
			}
			index := uint64(1 + from/together)
			begin.Operations = append(begin.Operations, operation.Register{Instance: i.Normalize()})
			end.Operations = append(end.Operations, operation.ExpireLease{
				Service: i.Service, ID: i.ID, Index: index,
				Cause: operation.Cause{Period: 3e9, SeenBy: []string{"n1"}},
			})
		}
		mustApply(tb, m, entryOf(uint64(1+from/together), begin))
		entries = append(entries, entryOf(uint64(1+(leases+from)/together+together), end))
	}
	return m, entries
}

// BenchmarkApplyIdempotentWrite compares registrations with and without an idempotency key, when there are as many
// records as allowed.
func BenchmarkApplyIdempotentWrite(b *testing.B) {
	for _, name := range []string{"without a key", "with a key"} {
		b.Run(name, func(b *testing.B) {
			m := remembering(b, manyKeys)
			index := uint64(0)
			for b.Loop() {
				index++
				w := writeOf(registerOp("orders", fmt.Sprint("i", index%100), fmt.Sprint(index)))
				if name == "with a key" {
					w.Key = fmt.Sprintf("during-%024d", index)
				}
				m.Apply(entryOf(index, w)) // encoding the entry costs the same in both
			}
		})
	}
}

// BenchmarkIdempotencyMemory measures the memory per record.
func BenchmarkIdempotencyMemory(b *testing.B) {
	for b.Loop() {
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		m := remembering(b, manyKeys)
		runtime.GC()
		runtime.ReadMemStats(&after)
		b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/manyKeys, "B/key")
		runtime.KeepAlive(m)
	}
}

// manyKeys is more than the size limit of a small registry allows.
const manyKeys = 75_000

// remembering returns a machine with n idempotency records.
func remembering(tb testing.TB, n int) *Machine {
	tb.Helper()
	m := newMachine()
	p := *m.current.Load()
	var records store.IdempotencyRecords
	for i := range n {
		records = records.Add(
			&store.IdempotencyRecord{Key: fmt.Sprintf("before-%024d", i), Effects: []store.Effect{{Created: true}}},
		)
	}
	store.Set(&p, records)
	m.current.Store(&p)
	m.records = recordsByKey(p.Idempotency())
	return m
}

func BenchmarkRestoreCommit(b *testing.B) {
	const n = 100_000
	steps := stepsOf("r", backupOf(b, populated(b, 1, n)), maxChunkSize)
	m := newMachine()
	for i, s := range steps[:len(steps)-1] {
		mustApply(b, m, stepEntry(uint64(i+1), s))
	}
	staged := m.newTxn()
	staged.entry = &logEntry{index: uint64(len(steps)), term: 1}
	b.ReportAllocs()
	for b.Loop() {
		restored, err := readStaged(staged, steps[len(steps)-1].data)
		if err != nil || restored.Registry.Len() != n {
			b.Fatal(err)
		}
	}
}
