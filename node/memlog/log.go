// Package memlog provides an in-memory replicated log for tests. Its members are real nodes with
// real state machines, but there is no Raft, network or disk: entries commit immediately, and the
// test chooses the leader. It is compatible with testing/synctest.
//
// This package is part of the Muster server. It is not a stable API.
package memlog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/store"
)

// Log is the log of one cluster. All methods of a log and its members are safe for concurrent use.
type Log struct {
	clusterID string

	mu      sync.Mutex // also protects the members
	entries []*raft.Log
	term    uint64
	version int     // of the commands in new entries
	leader  *Member // nil if there is none
	members []*Member
}

// New returns an empty log without members. The caller must close it.
func New(clusterID string) *Log {
	return &Log{clusterID: clusterID, term: 1, version: fsm.CommandVersion}
}

// Join starts a node that has applied the whole log. The first node is the leader. The URL is where
// the caller serves the API of the node. Options can change the configuration, for example to wrap
// [node.Config.Log] with a fault.
func (l *Log) Join(name, url string, options ...func(*node.Config)) *Member {
	m := &Member{log: l, name: name, url: url, elected: make(chan struct{}, 1)}
	m.Machine = fsm.NewMachine(store.NewState(), m.ClusterID)
	config := node.Config{
		Name:       name,
		Machine:    m.Machine,
		Log:        m,
		Peers:      m,
		Admin:      m,
		SaveUpload: saveUpload,
		Logger:     slog.New(slog.DiscardHandler),
	}
	for _, option := range options {
		option(&config)
	}
	m.Node = node.New(config)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.members = append(l.members, m)
	if len(l.members) == 1 {
		l.leader = m
	}
	m.catchUp()
	m.stop = concurrent.Start(context.Background(), m.Node.Run)
	return m
}

// SetLeader begins a new term with a leader, or without one if the member is nil. Without a leader,
// writes, heartbeats and linearizable reads fail immediately with [fault.ErrNoLeader].
func (l *Log) SetLeader(m *Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leader = m
	l.term++
	if m != nil {
		m.catchUp()
		concurrent.Notify(m.elected)
	}
}

// SetCommandVersion gives new entries a version, as if a member supported no higher one.
func (l *Log) SetCommandVersion(version int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.version = version
}

// Close stops all nodes.
func (l *Log) Close() {
	for _, m := range l.all() {
		m.Node.BeginShutdown()
		m.stop()
	}
}

func (l *Log) all() []*Member {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.members
}

func (l *Log) leadership() (leader *Member, term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leader, l.term
}

var errNoLeader = fmt.Errorf("%w: none has been elected yet", fault.ErrNoLeader)

// commit appends an entry and lets the members apply it. The caller holds the lock.
func (l *Log) commit(command fsm.Command) (fsm.Result, error) {
	if l.leader == nil {
		return fsm.Result{}, errNoLeader
	}
	if command.MinVersion() > l.version {
		return fsm.Result{}, fault.ErrNodeTooOld
	}
	data := l.leader.Machine.EncodeEntry(l.version, l.leader.name, [][]byte{command.Encode()})
	l.entries = append(l.entries, &raft.Log{
		Index: uint64(len(l.entries)) + 1,
		Term:  l.term,
		Type:  raft.LogCommand,
		Data:  data,
	})

	results, applied := l.leader.catchUp()[0].([]any)
	for _, m := range l.members {
		if m.pausedAt.IsZero() {
			m.catchUp()
		}
	}
	if !applied {
		return fsm.Result{}, fault.Unknown(l.leader.Machine.Healthy())
	}
	if err, refused := results[0].(error); refused {
		return fsm.Result{}, err
	}
	return results[0].(fsm.Result), nil
}

// Member is one node of a [Log]. It implements [node.Log], [node.Peers] and [node.Admin].
// Its name is also its Raft ID.
type Member struct {
	Node    *node.Node
	Machine *fsm.Machine

	log       *Log
	name, url string
	stop      func()
	elected   chan struct{}
	handlers  sync.Map // by name of the call

	applied  int       // number of entries
	pausedAt time.Time // zero unless the member is paused
}

// catchUp applies the missing entries and returns the response to each. The caller holds the lock.
func (m *Member) catchUp() []any {
	missing := m.log.entries[m.applied:]
	m.applied = len(m.log.entries)
	m.pausedAt = time.Time{}
	return m.Machine.ApplyBatch(missing)
}

// Pause lets a follower fall behind: it applies no entries until [Member.Resume], or until it
// becomes the leader.
func (m *Member) Pause() {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	m.pausedAt = cmp.Or(m.pausedAt, time.Now())
}

// Resume lets a paused follower catch up.
func (m *Member) Resume() {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	m.catchUp()
}

// Propose implements [node.Log].
func (m *Member) Propose(_ context.Context, command fsm.Command) (fsm.Result, error) {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	if leader := m.log.leader; leader != nil && leader != m {
		if _, _, err := leader.Machine.CheckCommand(command.Encode()); err != nil {
			return fsm.Result{}, err
		}
	}
	return m.log.commit(command)
}

// ProposeAsLeader implements [node.Log].
func (m *Member) ProposeAsLeader(_ context.Context, command fsm.Command) (fsm.Result, error) {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	if m.log.leader != m {
		return fsm.Result{}, fault.ErrNotLeader
	}
	return m.log.commit(command)
}

// ReadIndex implements [node.Log].
func (m *Member) ReadIndex(context.Context) (uint64, error) {
	leader, _ := m.log.leadership()
	if leader == nil {
		return 0, errNoLeader
	}
	return leader.Machine.Applied(), nil
}

// LeaderIndex implements [node.Log].
func (m *Member) LeaderIndex(ctx context.Context) (uint64, error) { return m.ReadIndex(ctx) }

// MaxCommitIndex implements [node.Log].
func (m *Member) MaxCommitIndex(ctx context.Context) (uint64, error) { return m.ReadIndex(ctx) }

// Age implements [node.Log]. It is 0 unless the member is paused.
func (m *Member) Age() (time.Duration, bool) {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	if m.pausedAt.IsZero() {
		return 0, true
	}
	return time.Since(m.pausedAt), true
}

// SupportedCommands implements [node.Log]; see [Log.SetCommandVersion].
func (m *Member) SupportedCommands() int {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	return m.log.version
}

// VoteError implements [node.Log].
func (m *Member) VoteError() error { return nil }

// Diverged implements [node.Log]. All members share one log, so none diverges.
func (m *Member) Diverged() error { return nil }

// MajorityCanCall implements [node.Log]. There is no firewall between the members.
func (m *Member) MajorityCanCall(context.Context) bool { return true }

// HasResigned implements [node.Log]. No member gives up its leadership by itself.
func (m *Member) HasResigned(uint64) bool { return false }

// FollowError implements [node.Log].
func (m *Member) FollowError() error {
	if leader, _ := m.log.leadership(); leader == nil {
		return errNoLeader
	}
	return nil
}

// Term implements [node.Log].
func (m *Member) Term() uint64 {
	_, term := m.log.leadership()
	return term
}

// ReadyTerm implements [node.Log].
func (m *Member) ReadyTerm() uint64 {
	if leader, term := m.log.leadership(); leader == m {
		return term
	}
	return 0
}

// Elected implements [node.Log].
func (m *Member) Elected() <-chan struct{} { return m.elected }

// ClusterID implements [node.Peers].
func (m *Member) ClusterID() string { return m.log.clusterID }

// RaftID implements [node.Peers].
func (m *Member) RaftID() string { return m.name }

// Voters implements [node.Peers]. All members are voters.
func (m *Member) Voters() []string { return slices.Sorted(maps.Keys(m.NodeNames())) }

// NodeNames implements [node.Peers].
func (m *Member) NodeNames() map[string]string {
	names := map[string]string{}
	for _, member := range m.log.all() {
		names[member.name] = member.name
	}
	return names
}

// IsUnreachable implements [node.Peers]. Members never stop.
func (m *Member) IsUnreachable(string) bool { return false }

// Silence implements [node.Peers]. Members never stop.
func (m *Member) Silence(string) time.Duration { return 0 }

// LeaderURL implements [node.Peers].
func (m *Member) LeaderURL() string {
	if leader, _ := m.log.leadership(); leader != nil {
		return leader.url
	}
	return ""
}

// FormedCluster implements [node.Peers]. Members never restart.
func (m *Member) FormedCluster() bool { return true }

// Removed implements [node.Peers]. Members are never removed.
func (m *Member) Removed() error { return nil }

type handler = func(ctx context.Context, request []byte) ([]byte, error)

// Handle implements [node.Peers].
func (m *Member) Handle(name string, h handler) { m.handlers.Store(name, h) }

// Call implements [node.Peers].
func (m *Member) Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error) {
	for _, to := range m.log.all() {
		if h, ok := to.handlers.Load(name); ok && to.name == raftID {
			return h.(handler)(ctx, request)
		}
	}
	return nil, fmt.Errorf("%w: no node with ID %q handles RPC %q", fault.ErrNodeNotFound, raftID, name)
}

// CallLeaderIdempotent implements [node.Peers].
// It retries the call until a new leader has noticed its election.
func (m *Member) CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error) {
	for {
		leader, _ := m.log.leadership()
		if leader == nil {
			return nil, errNoLeader
		}
		if response, err := m.Call(ctx, leader.name, name, request); !errors.Is(err, fault.ErrNotLeader) {
			return response, err
		}
		if !concurrent.Sleep(ctx, time.Millisecond) {
			return nil, errNoLeader
		}
	}
}

// Cluster implements [node.Admin].
func (m *Member) Cluster(context.Context) api.Cluster {
	leader, term := m.log.leadership()
	c := api.Cluster{ID: m.ClusterID(), Term: term, Writes: api.Writes{Reason: errNoLeader.Error()}}
	if leader != nil {
		c.Leader = leader.name
		c.Writes = api.Writes{Available: true}
		c.FailureTolerance = (len(m.log.all()) - 1) / 2
	}
	for _, member := range m.log.all() {
		applied := member.Machine.Applied()
		c.CommitIndex = max(c.CommitIndex, applied)
		c.Nodes = append(c.Nodes, api.Node{
			ID:           member.name,
			RaftID:       member.name,
			HTTP:         member.url,
			Role:         "voter",
			State:        member.RaftState(),
			Health:       api.NodeHealthy,
			AppliedIndex: applied,
		})
	}
	return c
}

// Nodes implements [node.Admin]. All nodes have addresses on the loopback interface, at which
// nothing listens.
func (m *Member) Nodes() []api.Node {
	nodes := m.Cluster(context.Background()).Nodes
	for n := range nodes {
		nodes[n].Peer = fmt.Sprintf("127.0.0.1:%d", 7301+10*n)
		nodes[n].Gossip = fmt.Sprintf("127.0.0.1:%d", 7302+10*n)
		nodes[n].GossipState = "alive"
		nodes[n].AppliedIndex = 0
	}
	return nodes
}

// Events implements [node.Admin]. There are none.
func (m *Member) Events() []api.ClusterEvent { return nil }

// RaftState implements [node.Admin].
func (m *Member) RaftState() string {
	if m.ReadyTerm() > 0 {
		return api.StateLeader
	}
	return "follower"
}

// TargetIndex implements [node.Admin]. A member has nothing to catch up with after its start.
func (m *Member) TargetIndex() uint64 { return 0 }

// Diagnose implements [node.Admin]. There is no disk or network to measure.
func (m *Member) Diagnose(context.Context) api.Diagnosis { return api.Diagnosis{} }

var errFixedCluster = fmt.Errorf("%w: an in-memory test cluster cannot be reconfigured through the API",
	fault.ErrConflict)

// InitCluster implements [node.Admin]. It always fails.
func (m *Member) InitCluster(context.Context, bool) (api.InitClusterResponse, error) {
	return api.InitClusterResponse{}, errFixedCluster
}

// TransferLeadership implements [node.Admin]. It always fails; use [Log.SetLeader].
func (m *Member) TransferLeadership(context.Context, string) (string, error) {
	return "", errFixedCluster
}

// RemoveNode implements [node.Admin]. It always fails.
func (m *Member) RemoveNode(context.Context, string, bool, string) (api.RemoveNodeResponse, error) {
	return api.RemoveNodeResponse{}, errFixedCluster
}

// saveUpload implements [node.Config.SaveUpload].
func saveUpload(upload io.Reader) (io.ReadSeekCloser, error) {
	b, err := io.ReadAll(upload)
	return savedUpload{bytes.NewReader(b)}, err
}

type savedUpload struct{ *bytes.Reader }

func (savedUpload) Close() error { return nil }
