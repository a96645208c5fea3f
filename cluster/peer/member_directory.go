package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/singleflight"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/rpc"
)

// Raft is the part of [raft.Raft] that knows the members and the leader.
type Raft interface {
	GetConfiguration() raft.ConfigurationFuture
	LeaderWithID() (raft.ServerAddress, raft.ServerID)
}

// Directory knows the members of the cluster, and calls them by their Raft ids.
// Its methods can be called concurrently, unless they say otherwise.
type Directory struct {
	Port *Port

	self    Member
	hint    func(raftID string) (Info, bool)
	log     *slog.Logger
	raft    Raft          // set by Start
	started chan struct{} // closed by Start
	wake    chan struct{} // see [Table.Wake]

	// These fields are used in admission.go and copied_or_moved.go.
	foreignCalls  []string
	checks        singleflight.Group // by process
	refusedAsCopy atomic.Pointer[error]

	mu        sync.Mutex
	processes map[string]Process     // of the members, by Raft id
	lastCalls map[string]time.Time   // when each member has last called this node, by Raft id
	copies    map[string]refusedCopy // the last refused process of each Raft id
	claims    map[string]string      // unchecked addresses that gossip has named for members, by Raft id
}

// OpenDirectory opens a port that admits the members; it sets Admit and IsMember of the
// configuration. The parameter self has the name and the command version of this node. The function
// hint returns what gossip knows of a node.
func OpenDirectory(
	ctx context.Context, c Config, self Member, hint func(raftID string) (Info, bool),
) (d *Directory, err error) {
	d = &Directory{
		self:      self,
		hint:      hint,
		log:       c.Log,
		started:   make(chan struct{}),
		wake:      make(chan struct{}, 1),
		processes: map[string]Process{},
		lastCalls: map[string]time.Time{},
		copies:    map[string]refusedCopy{},
		claims:    map[string]string{},
	}
	c.Admit = d.admit
	c.IsMember = d.isMember
	if d.Port, err = Open(ctx, c); err != nil {
		return nil, err
	}

	d.self.RaftID = c.RaftID
	d.self.PeerAddr = d.Port.self.Addr
	callProcess.Handle(d.ForeignCalls(), func(context.Context, rpc.None) (Process, error) {
		return d.Port.self, nil
	})
	d.Port.Handle(callEcho, handleEcho)
	return d, nil
}

// Start sets the source of the members. Until then there are no members, and the calls of other
// nodes wait. Call it once.
func (d *Directory) Start(r Raft) {
	d.raft = r
	close(d.started)
}

// Self returns this node as a member without a vote.
func (d *Directory) Self() Member { return d.self }

// Started reports whether [Directory.Start] was called.
func (d *Directory) Started() bool {
	select {
	case <-d.started:
		return true
	default:
		return false
	}
}

// Members returns the members in the latest configuration, committed or not, in the order in which
// they have joined.
func (d *Directory) Members() []Member {
	if !d.Started() {
		return nil
	}
	return MembersOf(d.raft.GetConfiguration().Configuration()) // neither blocks nor fails
}

// Member returns the member with a Raft id. The error is a [fault.ErrNodeNotFound].
func (d *Directory) Member(raftID string) (Member, error) {
	m, ok := FindMember(d.Members(), raftID)
	if !ok {
		return m, fmt.Errorf("%w: %q is not a member of the cluster", fault.ErrNodeNotFound, raftID)
	}
	return m, nil
}

// Voters returns the Raft ids of all voters.
func (d *Directory) Voters() (ids []string) {
	for _, m := range d.Members() {
		if m.Voter {
			ids = append(ids, m.RaftID)
		}
	}
	return ids
}

// find returns a node with its current address, and whether it is a member.
// For a node that is no member, it returns what gossip knows, if anything.
func (d *Directory) find(raftID string) (m Member, isMember bool) {
	if m, ok := FindMember(d.Members(), raftID); ok {
		return d.Locate(m), true
	}
	hint, _ := d.hint(raftID)
	return hint.Member(), false
}

// receiver returns where to send a request for a node. If only gossip has named the address, the
// node there must first confirm its id. While this node has no cluster, it skips that confirmation,
// because its requests then only describe nodes.
func (d *Directory) receiver(ctx context.Context, raftID string) (Address, error) {
	m, isMember := d.find(raftID)
	if m.RaftID == "" {
		return Address{}, fmt.Errorf("node %s %w: address unknown", raftID, ErrUnreachable)
	}
	to := m.address()
	if isMember {
		return to, nil
	}

	to.NewConnection = true // Otherwise each address that gossip has ever named would keep a connection.
	if own, _ := d.hint(d.self.RaftID); own.ClusterID != "" {
		if _, err := d.processAt(ctx, to); err != nil {
			return Address{}, fmt.Errorf("node %s %w: %s", m.PeerAddr, ErrUnreachable, err.Error())
		}
	}
	return to, nil
}

// Handle implements [rpc.Server]; see [Port.Handle].
func (d *Directory) Handle(name string, h Handler) { d.Port.Handle(name, h) }

// Call implements [rpc.Caller]. See [Port.Call] for the errors.
// A call to this node needs no connection.
func (d *Directory) Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error) {
	if raftID == d.self.RaftID {
		return d.Port.CallLocal(ctx, name, request)
	}
	to, err := d.receiver(ctx, raftID)
	if err != nil {
		return nil, err
	}
	response, err := d.Port.Call(ctx, to, name, request)
	if errors.Is(err, ErrRefused) && errors.Is(err, fault.ErrConflict) {
		d.refusedAsCopy.CompareAndSwap(nil, new(err))
	}
	return response, err
}

// RaftLayer returns the part of the port that Raft uses.
// It connects to the current address of each member.
func (d *Directory) RaftLayer() raft.StreamLayer {
	return d.Port.raftLayer(func(a raft.ServerAddress) Address { return d.Locate(ParseMember(a)).address() })
}
