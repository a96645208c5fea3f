package raftlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// heldFSM applies nothing until release is closed.
type heldFSM struct {
	testFSM
	release chan struct{}
}

func (f *heldFSM) ApplyBatch(entries []*raft.Log) []any {
	<-f.release
	return make([]any, len(entries))
}

func TestReplayOfLargeEntriesWaitsForTheStateMachine(t *testing.T) {
	t.Parallel()
	for name, shutDown := range map[string]bool{"it continues": false, "a shutdown ends the wait": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, fsm := newTestNode(t), &heldFSM{release: make(chan struct{})}
				s := n.open()
				defer n.close(s)
				f := n.startRaft(s, fsm, func(c *raft.Config) { c.MaxAppendEntries = 1 })
				defer f.stop()
				f.appendFirst(2)
				f.append(1, 2, 1, 1, largeCommands(readAheadBytes/2, 3, 20)...)
				go f.append(1, 20, 1, 20)
				time.Sleep(time.Second)
				// entry 2, and the entries that reach readAheadBytes
				if queued := f.raft.Stats()["fsm_pending"]; queued != "4" {
					t.Errorf("%s entries are queued for the state machine, want 4", queued)
				}
				want := uint64(20)
				if shutDown {
					f.raft.Shutdown()
				}
				time.Sleep(time.Second)
				if got := f.raft.AppliedIndex(); (got == want) != shutDown {
					t.Errorf("Raft has read the log up to %d; want it to reach %d only after a shutdown", got, want)
				}
				close(fsm.release)
				time.Sleep(timeout)
				if got := f.raft.AppliedIndex(); got != want {
					t.Errorf("Raft has read the log up to %d, want %d", got, want)
				}
			})
		})
	}
}
