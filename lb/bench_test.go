//go:build unix

package lb_test

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/lb"
)

// BenchmarkAcquire measures a choice and the end of the call.
// On a machine with other work, cpu-ns/op tells more than ns/op.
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
