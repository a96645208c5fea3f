package fsm

import (
	"testing"

	"github.com/musterhq/muster/store"
)

func TestSettlingConcernsOneRestore(t *testing.T) {
	m := NewMachine(store.NewState(), func() string { return "c" })
	backup := backupOf(t, m)
	apply(t, m, 10, stepsOf("first", backup, 1000)...)
	apply(t, m, 20, stepsOf("second", backup, 1000)...)
	apply(t, m, 30, stepsOf("third", backup, 1000)[0])
	for n, id := range []string{"first", "third", "second"} {
		apply(t, m, 40+uint64(n), restoreStep{id: id, kind: stepSettle})
		if recent, staged := m.RecentlyRestored(), m.State().Restore().ID(); recent != (id != "second") ||
			staged != "third" {
			t.Errorf("after settling the %s: recent is %t and %q is staged, want that only the second counts, "+
				"and the third stays",
				id, recent, staged)
		}
	}
}
