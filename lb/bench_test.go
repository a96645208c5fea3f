//go:build unix

package lb_test

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// BenchmarkAcquire measures a choice and the end of the call. On a machine with other work, cpu-ns/op tells more than ns/op.
func BenchmarkAcquire(b *testing.B) {
	for _, strategy := range lb.Strategies() {
		for _, n := range []int{10, 100, 1000} {
			b.Run(fmt.Sprintf("%s/%d", strategy, n), func(b *testing.B) {
				s := newService(b, strategy, instances(n))
				for range 10000 {
					call := acquire(b, s)
					call.Done(lb.Outcome{})
				}
				measureCalls(b, s)
			})
		}
	}
}

// BenchmarkAcquireBusy measures a choice among instances with calls in flight. Without them, the first instance is the best.
func BenchmarkAcquireBusy(b *testing.B) {
	for _, strategy := range []string{"p2c", "least-connections", "adaptive"} {
		b.Run(strategy, func(b *testing.B) {
			s := newService(b, strategy, instances(100))
			for range 1000 {
				acquire(b, s)
			}
			measureCalls(b, s)
		})
	}
}

// BenchmarkAcquireLocal includes the test whether the in-memory registry has changed.
func BenchmarkAcquireLocal(b *testing.B) {
	reg := registry.New()
	for _, i := range instances(100) {
		if _, err := reg.Register(i); err != nil {
			b.Fatal(err)
		}
	}
	for _, strategy := range []string{"round-robin", "p2c", "adaptive"} {
		b.Run(strategy, func(b *testing.B) { measureCalls(b, newBalancer(b, strategy, lb.Local(reg)).Service("payments")) })
	}
}

// BenchmarkFloor measures the minimum for round robin: a shared counter.
func BenchmarkFloor(b *testing.B) {
	list := instances(1000)
	var position atomic.Uint64
	measure(b, func(pb *testing.PB) {
		for pb.Next() {
			if list[position.Add(1)%uint64(len(list))].Port == 0 {
				b.Error("no port")
			}
		}
	})
}

func measureCalls(b *testing.B, s *lb.Service) {
	b.Helper()
	ctx := b.Context()
	b.ReportAllocs()
	measure(b, func(pb *testing.PB) {
		for pb.Next() {
			call, err := s.Acquire(ctx, lb.Query{})
			if err != nil {
				b.Error(err)
			}
			call.Done(lb.Outcome{})
		}
	})
}

// measure also reports the CPU time of an operation on all CPUs together.
func measure(b *testing.B, body func(*testing.PB)) {
	b.Helper()
	b.ResetTimer()
	before := cpuTime(b)
	b.RunParallel(body)
	b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/op")
}

func cpuTime(tb testing.TB) time.Duration {
	tb.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		tb.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
