package sidecar

import "testing"

func TestHeapOfAProxyGrowsByAFixedAmount(t *testing.T) {
	for mebibytes, want := range map[uint64]int{0: 300, 4: 300, 10: 200, 20: 100, 40: 50, 1024: 50} {
		if got := gcPercent(mebibytes << 20); got != want {
			t.Errorf("a heap of %d MiB may grow by %d%%, want %d%%", mebibytes, got, want)
		}
	}
}
