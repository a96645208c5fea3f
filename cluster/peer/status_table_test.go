package peer

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

// fixedRaft is a [Raft] with the voters a, b and c, and without a leader.
type fixedRaft struct{ raft.IndexFuture }

func (r fixedRaft) GetConfiguration() raft.ConfigurationFuture { return r }

func (fixedRaft) LeaderWithID() (raft.ServerAddress, raft.ServerID) { return "", "" }

func (fixedRaft) Configuration() (c raft.Configuration) {
	for _, id := range []string{"a", "b", "c"} {
		m := Member{RaftID: id, Name: id, PeerAddr: id + ":1"}
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(id), Address: m.RaftAddress()})
	}
	return c
}

const tableTimeout = 5 * StatusInterval

// openTables opens the ports of [fixedRaft], and returns the table of a.
// Member b reports no status while hanging is set.
func openTables(t *testing.T) (a *Table, hanging *atomic.Bool) {
	t.Helper()
	network, tables := newPipeNetwork(), map[string]*Table{}
	hanging = new(atomic.Bool)
	for _, m := range MembersOf(fixedRaft{}.Configuration()) {
		d, err := OpenDirectory(t.Context(), Config{
			Network: network, Listen: m.PeerAddr, RaftID: m.RaftID, ClusterID: func() string { return "A" },
			Log: slog.Default(),
		}, m, func(string) (Info, bool) { return Info{}, false })
		if err != nil {
			t.Fatal(err)
		}
		tables[m.RaftID] = NewTable(d, tableTimeout, func() Status {
			if m.RaftID == "b" && hanging.Load() {
				<-t.Context().Done()
			}
			return Status{Name: m.Name}
		})
		d.Start(fixedRaft{})
		go d.Port.Serve() //nolint:errcheck // ends with the port
		t.Cleanup(func() {
			_ = d.Port.StopServing(context.Background())
			d.Port.Close()
		})
	}
	return tables["a"], hanging
}

func TestHangingMemberDelaysNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table, hanging := openTables(t)
		defer concurrent.Start(t.Context(), table.Run)()
		time.Sleep(StatusInterval / 2)
		hanging.Store(true)
		for range 10 {
			time.Sleep(StatusInterval)
			if age := time.Since(table.Get("c").RespondedAt); age > StatusInterval {
				t.Fatalf("the status of c is %s old, want at most %s", age, StatusInterval)
			}
		}
		if e := table.Get("b"); !e.Unreachable() || e.Status.Name != "b" {
			t.Errorf("got %+v, want b unreachable with its last status", e)
		}
		hanging.Store(false)
		for range 10 { // The earlier requests fail meanwhile.
			time.Sleep(StatusInterval)
			if e := table.Get("b"); !e.Responds() || e.Unreachable() {
				t.Fatalf("got the error %v, want that b responds again", e.Err)
			}
		}
	})
}

func TestTimeoutOfACallerIsNotRecorded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table, hanging := openTables(t)
		table.Ask(t.Context(), "b")
		hanging.Store(true)
		if view := table.Refresh(t.Context(), tableTimeout/2); view[1].Responds() || !view[2].Responds() {
			t.Errorf("the caller gets the errors %v and %v, want one only for b", view[1].Err, view[2].Err)
		}
		if e := table.Get("b"); !e.Responds() {
			t.Errorf("the table has the error %v, want none", e.Err)
		}
		table.Ask(t.Context(), "b")
		if e := table.Get("b"); e.Responds() || e.Unreachable() {
			t.Errorf("after one timeout of the table: %v for %s, want an error, but no unreachable member", e.Err,
				e.FailingFor)
		}
	})
}

func TestLateFailureDoesNotReplaceANewerStatus(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table, hanging := openTables(t)
		hanging.Store(true)
		go table.Ask(t.Context(), "b")
		time.Sleep(StatusInterval)
		hanging.Store(false)
		table.Ask(t.Context(), "b")
		time.Sleep(tableTimeout)
		if e := table.Get("b"); !e.Responds() {
			t.Errorf("the table has the error %v, want none", e.Err)
		}
	})
}

func TestSilenceEndsWithAResponseOrACall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table, hanging := openTables(t)
		hanging.Store(true)
		time.Sleep(time.Hour) // Nobody asks in this time, so it must not count.
		defer concurrent.Start(t.Context(), table.Run)()
		time.Sleep(time.Minute)
		if got := table.Silence("b"); got < time.Minute-2*tableTimeout || got > time.Minute {
			t.Errorf("b is silent for %s, want almost a minute", got)
		}
		if got := table.Silence("c"); got != 0 {
			t.Errorf("c is silent for %s although it responds, want 0", got)
		}

		_ = table.admit(t.Context(), Process{RaftID: "b"}, string(callStatus)) // Even a refused call counts.
		if got := table.Silence("b"); got > tableTimeout {
			t.Errorf("b is silent for %s although it has just called", got)
		}
	})
}
