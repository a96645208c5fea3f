package peer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

const (
	callStatus rpc.Method[rpc.None, Status] = "status"

	// callAnnounce makes a node ask the member with a Raft id for its status.
	callAnnounce rpc.Method[string, rpc.None] = "announce"
)

const (
	// StatusInterval is how often a node asks each member for its status.
	StatusInterval = time.Second

	// unreachableAfter is how long requests must keep failing until a member is unreachable.
	// At the regular interval, three requests in a row must fail for that.
	unreachableAfter = 3 * StatusInterval / 2

	// connectInterval is how often a node tries to open a new connection to each member. An open
	// connection can outlast a change of a firewall or of a name, but the next leader needs new
	// connections.
	connectInterval = 30 * time.Second

	// announceTimeout limits how long [Table.Announce] delays a stop or a transfer of the
	// leadership.
	announceTimeout = 100 * time.Millisecond
)

// Table has the last status of each member, this node included.
// Its methods can be called concurrently.
type Table struct {
	*Directory

	timeout time.Duration

	mu      sync.Mutex
	entries map[string]Entry // by Raft id
	events  eventLog
	changed chan struct{}
}

// Entry is what a [Table] knows of a member.
type Entry struct {
	Member // as in the configuration; Status may have a newer name and address

	Status Status // the last status that the member has reported; it must not be changed

	// RespondedAt is when the last successful request was sent, or zero if there was none. It is
	// the start of the request and not its end, so that the age of the status is never
	// underestimated.
	RespondedAt time.Time

	AskedAt    time.Time     // when the last request with a result was sent
	Err        error         // of the last request
	FailedAt   time.Time     // when a request has last failed; it stays after a success
	FailingFor time.Duration // from the first to the last of the requests that have failed in a row
	ConnectErr error         // of the last try to open a new connection

	failingSince time.Time // of the first failure in a row
	connectDue   time.Time // when to try a new connection again
}

// Responds reports whether the member has responded to the last request.
func (e Entry) Responds() bool { return e.Err == nil && !e.RespondedAt.IsZero() }

// Leads reports whether the member has responded to the last request as the leader.
func (e Entry) Leads() bool { return e.Responds() && e.Status.State == api.StateLeader }

// Unreachable reports whether several requests in a row have failed.
// Unlike [Entry.Responds], it ignores one late response.
func (e Entry) Unreachable() bool { return e.FailingFor >= unreachableAfter }

// CurrentName returns the name that the member has last reported, or else its name in the
// configuration.
func (e Entry) CurrentName() string { return cmp.Or(e.Status.Name, e.Name) }

// NewTable returns an empty table. The timeout limits each request. The function status returns the
// status of this node, to which the table adds the links. It is called concurrently, and must not
// wait for the disk or for other nodes.
func NewTable(d *Directory, timeout time.Duration, status func() Status) *Table {
	t := &Table{
		Directory: d,
		timeout:   timeout,
		entries:   map[string]Entry{},
		events:    eventLog{self: d.self.RaftID, log: d.log},
		changed:   make(chan struct{}),
	}
	callStatus.Handle(d, func(context.Context, rpc.None) (Status, error) {
		own := status()
		own.Links = t.View().links()
		return own, nil
	})
	callAnnounce.Handle(d, func(ctx context.Context, raftID string) (rpc.None, error) {
		return rpc.None{}, t.Ask(ctx, raftID).Err
	})
	return t
}

// Run keeps the table and the addresses of the members up to date, until ctx ends.
func (t *Table) Run(ctx context.Context) {
	var requests sync.WaitGroup
	defer requests.Wait()
	for ctx.Err() == nil {
		for raftID, address := range t.takeClaims() {
			requests.Go(func() { t.checkClaim(ctx, raftID, address) })
		}
		for _, m := range t.updateMembers() {
			// A member that does not respond must not delay the next requests to the other members.
			requests.Go(func() {
				e := t.Ask(ctx, m.RaftID)
				if e.Responds() && !time.Now().Before(e.connectDue) {
					_ = t.Connect(ctx, m) // The entry keeps the error.
				}
			})
		}
		select {
		case <-t.wake:
		case <-time.After(concurrent.AlignedDelay(StatusInterval)):
		case <-ctx.Done():
		}
	}
}

// Wake makes [Table.Run] ask all members now, because the members or the leader have changed.
// It does not block.
func (t *Table) Wake() { concurrent.Notify(t.wake) }

// updateMembers returns the members, and forgets all other nodes.
func (t *Table) updateMembers() []Member {
	members := t.Members()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.events.recordMembers(members, t.entries[t.self.RaftID].Status.Current)
	maps.DeleteFunc(t.entries, func(raftID string, _ Entry) bool {
		_, isMember := FindMember(members, raftID)
		return !isMember
	})
	return members
}

// Ask asks a node for its status now, and returns its entry. If ctx ends first, the table does not
// store the error, because the timeout of a caller says nothing about the node.
func (t *Table) Ask(ctx context.Context, raftID string) Entry {
	asked := time.Now()
	request, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	status, err := callStatus.Call(request, t, raftID, rpc.None{})
	member, isMember := FindMember(t.Members(), raftID)

	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.entries[raftID]
	before.Member = member
	if asked.Before(before.AskedAt) {
		return before // A later request has finished first.
	}
	after := before.withResult(asked, status, err)
	callerGaveUp := err != nil && ctx.Err() != nil
	if isMember && !callerGaveUp {
		t.entries[raftID] = after
		t.events.recordResult(before, after, t.entries)
		t.expireLinksAfterReload(before, after)
		close(t.changed)
		t.changed = make(chan struct{})
	}
	return after
}

// withResult returns the entry after a request for the status.
func (e Entry) withResult(asked time.Time, status Status, err error) Entry {
	switch {
	case err == nil:
		e.Status = status
		e.RespondedAt = asked
		e.FailingFor = 0
	case e.Err == nil:
		e.failingSince = time.Now()
	default:
		e.FailingFor = time.Since(e.failingSince)
	}
	if err != nil {
		e.FailedAt = time.Now()
	}
	e.AskedAt = asked
	e.Err = err
	return e
}

// expireLinksAfterReload makes new connections due if a node has loaded other certificates. The
// caller must hold t.mu.
func (t *Table) expireLinksAfterReload(before, after Entry) {
	old, loaded := before.Status.TLS, after.Status.TLS
	if old == nil || loaded == nil {
		return
	}
	if old.LoadedAt.Equal(loaded.LoadedAt) {
		return
	}
	for raftID, e := range t.entries {
		e.connectDue = time.Time{}
		t.entries[raftID] = e
	}
}

// Connect tries a small and a large call to a member on new connections, and keeps the result in
// [Entry.ConnectErr].
func (t *Table) Connect(ctx context.Context, m Member) error {
	if m.RaftID == t.self.RaftID {
		return nil
	}
	request, cancel := context.WithTimeout(ctx, dialTimeout+t.timeout)
	defer cancel()
	err := t.testLink(request, m)

	t.mu.Lock()
	defer t.mu.Unlock()
	if e, ok := t.entries[m.RaftID]; ok && ctx.Err() == nil {
		e.ConnectErr = err
		e.connectDue = time.Time{}
		if err == nil {
			e.connectDue = time.Now().Add(connectInterval)
		}
		t.entries[m.RaftID] = e
	}
	return err
}

// Refresh asks all members now, and returns their entries.
// It waits up to a timeout; see [Table.Ask].
func (t *Table) Refresh(ctx context.Context, timeout time.Duration) View {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	members := t.Members()
	view := make(View, len(members))
	var requests sync.WaitGroup
	for i, m := range members {
		requests.Go(func() {
			view[i] = t.Ask(ctx, m.RaftID)
			view[i].Member = m // Ask leaves it empty if the member has been removed in the meantime.
		})
	}
	requests.Wait()
	return view
}

// Announce makes the members ask this node for its status now, and waits a moment until they have
// done so. Otherwise a member may mistake a stop of this node for a crash.
func (t *Table) Announce(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	concurrent.ForEach(t.View(), func(e Entry) {
		if !e.Unreachable() {
			_, _ = callAnnounce.Call(ctx, t, e.RaftID, t.self.RaftID)
		}
	})
}

// View returns the entries of all members. It asks no node.
func (t *Table) View() View {
	members := t.Members()
	view := make(View, len(members))
	for i, m := range members {
		view[i] = t.Get(m.RaftID)
		view[i].Member = m
	}
	return view
}

// Get returns the entry of a member as of the last request, or the zero value if there was none.
func (t *Table) Get(raftID string) Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.entries[raftID]
}

// IsUnreachable is [Entry.Unreachable] for a member.
func (t *Table) IsUnreachable(raftID string) bool { return t.Get(raftID).Unreachable() }

// Silence returns for how long this node has tried in vain to reach a member, and has had no call
// from it either. Time in which this node did not run, or did not know the member, does not count.
func (t *Table) Silence(raftID string) time.Duration {
	failingFor := t.Get(raftID).FailingFor
	t.Directory.mu.Lock()
	defer t.Directory.mu.Unlock()
	return min(failingFor, time.Since(t.lastCalls[raftID]))
}

// Changed returns a channel that is closed when the next request for a status has a result.
func (t *Table) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed
}

// NameOf returns the current name of a node, or its Raft id if the name is unknown.
func (t *Table) NameOf(raftID string) string {
	if raftID == t.self.RaftID {
		return t.self.Name
	}
	m, _ := t.find(raftID)
	return cmp.Or(t.Get(raftID).Status.Name, m.Name, raftID)
}

// LabelOf returns the name and the address of a node.
func (t *Table) LabelOf(raftID string) string {
	m, _ := t.find(raftID)
	return fmt.Sprintf("%s (%s)", t.NameOf(raftID), cmp.Or(m.PeerAddr, "address unknown"))
}

// NodeNames returns the current names of all nodes by Raft id, read replicas included.
// For nodes that share a name, it returns their Raft ids instead of the name.
func (t *Table) NodeNames() map[string]string {
	names := map[string]string{}
	for _, e := range t.View() {
		names[e.RaftID] = e.CurrentName()
	}
	names[t.self.RaftID] = t.self.Name

	count := map[string]int{}
	for _, name := range names {
		count[name]++
	}
	for id, name := range names {
		if count[name] > 1 {
			names[id] = id
		}
	}
	return names
}
