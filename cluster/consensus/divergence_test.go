package consensus

import (
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
)

func TestContradicts(t *testing.T) {
	t.Parallel()
	log := raft.NewInmemStore()
	if err := log.StoreLogs([]*raft.Log{{Index: 9, Term: 3}, {Index: 10, Term: 4}, {Index: 11, Term: 4}}); err != nil {
		t.Fatal(err)
	}
	for theirs, want := range map[logPosition]bool{
		{5, 2}: false, {5, 4}: false, {5, 5}: true, // before the log
		{9, 2}: true, {9, 3}: false, {9, 4}: true,
		{10, 3}: true, {10, 4}: false, {10, 5}: true,
		{11, 3}: true, {11, 4}: false, {11, 5}: false, // not applied, so it may be replaced
	} {
		if got := contradicts(log, logPosition{index: 10, term: 4}, theirs); got != want {
			t.Errorf("the entry %+v: got %t, want %t", theirs, got, want)
		}
	}
}

// Two voters return with old copies of their disks, and elect a leader while the third is cut off.
func TestNodeNoticesThatItsLeaderLacksAppliedEntries(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		laterWrites int
		firewall    bool // The node can call the leader, but gets no entries.
	}{
		"shorter log":  {laterWrites: 1},
		"longer log":   {laterWrites: 20},
		"only by read": {laterWrites: 1, firewall: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, func(t *testing.T, w *testNetwork) {
				c, survivor, restored := w.settledCluster(3)
				for _, n := range restored {
					old := t.TempDir()
					n.must(os.CopyFS(old, os.DirFS(n.config.DataDir)))
					n.config.DataDir = old
				}
				for range 10 {
					survivor.commit("lost")
				}
				applied, lastIndex := survivor.machine.Entries(), survivor.raft.LastIndex()
				for _, n := range restored {
					w.Disconnect(n.config.Name, survivor.config.Name)
					n.stop()
				}
				for _, n := range restored {
					n.start()
				}
				for range test.laterWrites {
					c.commitOn(restored, "later")
				}
				if test.firewall {
					w.Firewall(survivor.host)
				}
				w.Reconnect()
				time.Sleep(10 * time.Second)

				_, readErr := survivor.ReadIndex(t.Context())
				errs := []error{readErr, survivor.FollowError(), survivor.WriteError(), survivor.Problem()}
				for _, err := range errs {
					if !errors.Is(err, fault.ErrNotReady) || !errors.Is(err, survivor.Diverged()) {
						t.Errorf("got %v, want that the node has diverged", err)
					}
				}
				c.commitOn(restored, "the others continue")
				if !slices.Equal(survivor.machine.Entries(), applied) || survivor.raft.LastIndex() != lastIndex {
					t.Error("the state or the log of the node has changed")
				}
			})
		})
	}
}
