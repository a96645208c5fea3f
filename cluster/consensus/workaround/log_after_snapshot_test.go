package workaround

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestSnapshotReplacesUncommittedEntries(t *testing.T) {
	for name, last := range map[string]uint64{"log ends before it": 5, "log ends with it": 8, "log ends after it": 12} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w testNetwork) {
				n, old, leader := w.start(n1, withoutElections), w.peer(n2), w.peer(n3)
				old.mustAppend(2, position{1, 1}, 1, commands(2, 2, last)...)
				leader.mustSendSnapshot(3, position{3, 8})
				for index := range uint64(9) {
					if err := n.disk.GetLog(index, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
						t.Errorf("the log still has entry %d, and this node could send it to others", index)
					}
				}
				leader.mustAppend(3, position{3, 8}, 9)
				leader.mustAppend(3, position{3, 8}, 9, commands(3, 9, 9)...)
				n.wantState(t, "snapshot", "3/9")
				if n.LastIndex() != 9 {
					t.Errorf("the last index is %d, want 9", n.LastIndex())
				}
			})
		})
	}
}

// The state is restored before the log is deleted. A node that won an election in between could send
// the replaced entries to others.
func TestNoElectionBeforeTheReplacedLogIsDeleted(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		n, old, leader := w.start(n1), w.peer(n2), w.peer(n3)
		old.mustAppend(2, position{1, 1}, 1, commands(2, 2, 5)...)

		n.disk.writing <- struct{}{}
		go leader.snapshot(3, position{3, 8}, len("snapshot"), strings.NewReader("snapshot"))
		time.Sleep(10 * ElectionTimeout)
		n.wantState(t, "snapshot")
		if state := n.State(); state != raft.Follower {
			t.Errorf("while the replaced entries are in the log, the node is a %s", state)
		}

		<-n.disk.writing
		time.Sleep(10 * ElectionTimeout)
		if state := n.State(); state != raft.Candidate {
			t.Errorf("after the entries were deleted, the node is a %s, although its leader is silent", state)
		}
	})
}

func TestReplacedLogIsDeletedAtTheStart(t *testing.T) {
	for name, test := range map[string]struct {
		log         []*raft.Log
		first, last uint64 // afterwards
	}{
		"has the last entry of the snapshot": {commands(3, 2, 12), 2, 12},
		"begins after the snapshot":          {commands(3, 9, 12), 9, 12},
		"has a gap before its end":           {append(commands(2, 2, 5), commands(3, 9, 12)...), 9, 12},
		"ends before the snapshot":           {commands(2, 2, 5), 0, 0},
		"follows it with an older term":      {commands(2, 9, 12), 0, 0},
		"contradicts the snapshot":           {commands(2, 2, 12), 0, 0},
	} {
		log, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
		_, transport := raft.NewInmemTransport("")
		_, err := snapshots.Create(1, 8, 3, voters(n1), 1, transport)
		if err := errors.Join(err, log.StoreLogs(test.log), DeleteReplacedLog(log, snapshots)); err != nil {
			t.Fatal(err)
		}
		first, _ := log.FirstIndex()
		if last, _ := log.LastIndex(); first != test.first || last != test.last {
			t.Errorf("a log that %s has the entries %d to %d, want %d to %d", name, first, last, test.first, test.last)
		}
	}
}

func TestOwnSnapshotDoesNotReplaceANewerOneFromTheLeader(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		n, leader := w.start(n1, withoutElections), w.peer(n2)
		n.machine.persist = time.Second
		leader.mustAppend(2, position{1, 1}, 3, commands(2, 2, 3)...)
		own := n.Snapshot()
		synctest.Wait()
		leader.mustSendSnapshot(2, position{2, 8})
		if err := own.Error(); err == nil || n.LastIndex() != 8 {
			t.Errorf("the node's own snapshot ends with %v, and the last index is %d, want an error and 8", err,
				n.LastIndex())
		}
	})
}
