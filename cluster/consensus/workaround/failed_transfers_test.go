package workaround

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A new leader has not stored the first entry of its term yet. Its log has only entry 1, of term 1.
func TestTransferNamesOnlyEntriesThatExist(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		next := w.peer(n3)
		w.start(n2, withoutElections)
		leader := w.start(n1)
		leader.disk.writing <- struct{}{}
		defer func() { <-leader.disk.writing }()
		<-leader.LeaderCh()

		go func() {
			_ = leader.transport.TransferLeadership(t.Context(), header(n1), raft.Server{ID: n3, Address: n3})
		}()
		end := time.After(2 * ElectionTimeout)
		for {
			select {
			case rpc := <-next.Consumer():
				if r, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && r.PrevLogTerm > 1 {
					t.Errorf("a request names entry %d of term %d", r.PrevLogEntry, r.PrevLogTerm)
				}
			case <-end:
				return
			}
		}
	})
}
