package catalog_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// sized returns a State with one service of n instances. Half of them are unhealthy.
func sized(b *testing.B, n int) *catalog.State {
	b.Helper()
	txn := catalog.NewState().Txn()
	for i := range n {
		in := registered(i)
		in.Status = registry.Healthy
		if i%2 == 1 {
			in.Status = registry.Unhealthy
		}
		in.ModifyIndex = uint64(i) + 1
		txn.Restore(&in)
	}
	txn.SetIndex(uint64(n))
	return txn.Commit()
}

func registered(n int) registry.Instance {
	return sample.Instance(func(i *registry.Instance) {
		i.ID, i.Tags = fmt.Sprintf("10.0.%d.%d:8080", n/256, n%256), []string{"v2"}
		i.Metadata = map[string]string{"version": "2.3.1"}
	})
}

// BenchmarkRegister replaces one instance in each transaction.
func BenchmarkRegister(b *testing.B) {
	for _, n := range []int{10, 10_000} {
		b.Run(fmt.Sprintf("%d instances", n), func(b *testing.B) {
			s, i := sized(b, n), registered(n/2)
			b.ReportAllocs()
			for b.Loop() {
				i.Port = 1 + i.Port%65_535
				txn := s.Txn()
				if _, err := txn.Apply(s.Index()+1, operation.Register{Instance: i}); err != nil {
					b.Fatal(err)
				}
				s = txn.Commit()
			}
		})
	}
}

// BenchmarkRegisterMany replaces 512 instances in each transaction.
func BenchmarkRegisterMany(b *testing.B) {
	s := sized(b, 10_000)
	ops := make([]operation.Register, 512)
	for n := range ops {
		ops[n].Instance = registered(n)
	}
	b.ReportAllocs()
	for b.Loop() {
		txn, index := s.Txn(), s.Index()
		for n := range ops {
			ops[n].Instance.Port = 1 + ops[n].Instance.Port%65_535
			index++
			if _, err := txn.Apply(index, ops[n]); err != nil {
				b.Fatal(err)
			}
		}
		s = txn.Commit()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(len(ops)), "ns/instance")
}

func BenchmarkRegisterSame(b *testing.B) {
	s := catalog.NewState()
	op := operation.Register{Instance: registered(1)}
	txn := s.Txn()
	if _, err := txn.Apply(1, op); err != nil {
		b.Fatal(err)
	}
	s = txn.Commit()
	b.ReportAllocs()
	for b.Loop() {
		if _, err := s.Txn().Apply(2, op); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkSelect(b *testing.B) {
	filter, err := registry.CompileFilter(`zone == "eu-1a" or metadata.version == "2.3.1"`)
	if err != nil {
		b.Fatal(err)
	}
	for _, n := range []int{10, 10_000} {
		service := sized(b, n).Service("payments")
		for _, c := range []struct {
			name  string
			query registry.Query
		}{
			{"plain", registry.Query{}},
			{"by tag", registry.Query{Tags: []string{"v2"}}},
			{"by filter", registry.Query{Filter: filter}},
		} {
			b.Run(fmt.Sprintf("%s of %d", c.name, n), func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					if got, _ := service.Select(b.Context(), c.query); len(got) != n/2 {
						b.Fatalf("selected %d", len(got))
					}
				}
			})
		}
	}
}

func BenchmarkPublish(b *testing.B) {
	for _, subscribers := range []int{0, 5_000} {
		for _, waiters := range []int{0, 5_000} {
			b.Run(fmt.Sprintf("to %d subscribers and %d waiters", subscribers, waiters), func(b *testing.B) {
				p := catalog.New(stateAt(1))
				for range subscribers {
					s := p.Subscribe("payments")
					defer s.Close()
				}
				ctx, cancel := context.WithCancel(b.Context())
				defer cancel()
				for range waiters {
					go func() { _ = p.WaitForIndex(ctx, 1<<60) }()
				}
				s, changed := stateAt(2), []string{"payments"}
				b.ReportAllocs()
				for b.Loop() {
					p.Publish(s, changed)
				}
			})
		}
	}
}

// BenchmarkChangeLogMemory changes 100,000 instances until the change log can't grow any more, and reports the memory
// of the change log and of the same state without it.
func BenchmarkChangeLogMemory(b *testing.B) {
	const instances = 100_000
	for _, services := range []int{1, 1_000, 100_000} {
		b.Run(fmt.Sprintf("%d services", services), func(b *testing.B) {
			for b.Loop() {
				s, index := catalog.NewState(), uint64(0)
				for round := range 3 + 2*services/instances {
					s, index = replaceAll(b, s, index, instances, services, round)
				}
				with := heap(s)
				s = restored(s)
				without := heap(s)
				b.ReportMetric(float64(with-without)/(1<<20), "MB-change log")
				b.ReportMetric(float64(without)/(1<<20), "MB-state")
			}
		})
	}
}

// replaceAll registers each instance with another document.
func replaceAll(b *testing.B, s *catalog.State, index uint64, instances, services, round int) (*catalog.State, uint64) {
	b.Helper()
	txn := s.Txn()
	for n := range instances {
		i := registered(n)
		i.Service, i.ID, i.Port = fmt.Sprint("s", n%services), fmt.Sprint(n), 1+round
		index++
		if _, err := txn.Apply(index, operation.Register{Instance: i}); err != nil {
			b.Fatal(err)
		}
	}
	return txn.Commit(), index
}

func heap(keep *catalog.State) uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	runtime.KeepAlive(keep)
	return m.HeapAlloc
}

func BenchmarkDiffSince(b *testing.B) {
	s := sized(b, 10_000)
	txn := s.Txn()
	for n := range 1_000 {
		i := registered(n)
		i.Port++
		if _, err := txn.Apply(s.Index()+uint64(n)+1, operation.Register{Instance: i}); err != nil {
			b.Fatal(err)
		}
	}
	service := txn.Commit().Service("payments")
	for _, changes := range []uint64{1, 1_000} {
		b.Run(fmt.Sprintf("%d changes", changes), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if d, complete := service.DiffSince(service.Index() - changes); !complete || len(d) != int(changes) {
					b.Fatal(len(d), complete)
				}
			}
		})
	}
}
