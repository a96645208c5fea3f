package sortedmap

import (
	"fmt"
	"slices"
	"sync"
	"testing"
)

// With the race detector, the test also checks that Clone only reads the original.
func TestClonesLeaveTheOriginalUnchanged(t *testing.T) {
	original := New[int]()
	var want []int
	for n := range 500 { // The tree has several levels.
		original.Set(fmt.Sprintf("%03d", n), n)
		want = append(want, n)
	}

	var writers sync.WaitGroup
	for writer := range 4 {
		writers.Go(func() {
			clone := original.Clone()
			for _, key := range original.Keys()[1:] {
				clone.Delete(key)
			}
			clone.Set("000", -writer)
			if got := slices.Collect(clone.ScanValues); !slices.Equal(got, []int{-writer}) {
				t.Errorf("the clone has %v, want only %d", got, -writer)
			}
		})
	}
	writers.Wait()

	if got := slices.Collect(original.ScanValues); !slices.Equal(got, want) {
		t.Errorf("the original has %v, want %v", got, want)
	}
}
