package consensus

import (
	"testing"
	"time"
)

func TestIdleNodeNoticesASlowOrHangingDisk(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		milliseconds []time.Duration // of the syncs, repeated
		wantProblem  bool
	}{
		{[]time.Duration{100}, false},
		{[]time.Duration{3000, 1, 1, 1}, false},
		{[]time.Duration{1000}, true},
		{[]time.Duration{200, 600, 600}, true},
		{[]time.Duration{120_000}, true},
	} {
		simulate(t, func(t *testing.T, w *testNetwork) {
			syncs := -1
			next := func() time.Duration {
				syncs++
				return test.milliseconds[syncs%len(test.milliseconds)] * time.Millisecond
			}
			n := w.startCluster(1, func(c *testConfig) { c.syncTime = next }).leader()
			time.Sleep(diskProbeInterval + 10*time.Second)
			for range 60 {
				if time.Sleep(time.Second); (n.Problem() != nil) != test.wantProblem {
					t.Fatalf("syncs take %d ms, and the problem is %v, want one: %t", test.milliseconds, n.Problem(),
						test.wantProblem)
				}
			}
		})
	}
}
