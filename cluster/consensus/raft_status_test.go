package consensus

import (
	"testing"
	"time"
)

func TestNodeThatDoesNotApplyTheLogIsNotCurrent(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		_, leader, followers := w.settledCluster(3)
		defer followers[0].machine.Hold()()
		leader.commit("one entry")
		time.Sleep(maxLag + time.Second)
		if stuck, other := followers[0].Status().Current, followers[1].Status().Current; stuck || !other {
			t.Errorf("current: the stuck node %t, the other %t, want only the other", stuck, other)
		}
	})
}
