// Package memlog is a replicated log in memory, for tests. Its members are real nodes with real state machines. Only Raft, the
// network and the disks are missing: an entry is committed at once, and a test chooses the leader. It works in testing/synctest.
//
// This package is part of the Muster server. It is not a stable API.
package memlog

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/store"
)

// Log is the log of one cluster. All methods of a log and its members are safe for concurrent use.
type Log struct {
	clusterID string
	running   sync.WaitGroup

	mu      sync.Mutex // also protects the members
	entries []*raft.Log
	term    uint64
	leader  *Member // nil if there is none
	members []*Member
}

// New returns an empty log without members. The caller must close it.
func New(clusterID string) *Log { return &Log{clusterID: clusterID, term: 1} }

// Join starts a node that has applied the whole log. The first node is the leader. The URL is where the caller serves the API of
// the node. Options can change the configuration, for example to wrap [node.Config.Log] with a fault.
func (l *Log) Join(name, url string, options ...func(*node.Config)) *Member {
	ctx, stop := context.WithCancel(context.Background())
	m := &Member{log: l, name: name, url: url, stop: stop}
	m.Machine = fsm.NewMachine(store.NewState(), m.ClusterID)
	config := node.Config{
		Name: name, Machine: m.Machine, Log: m, Peers: m, Admin: m, SaveUpload: saveUpload, Logger: slog.New(slog.DiscardHandler),
	}
	for _, option := range options {
		option(&config)
	}
	m.Node = node.New(config)

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.members = append(l.members, m); len(l.members) == 1 {
		l.leader = m
	}
	m.catchUp()
	l.running.Go(func() { m.Node.Run(ctx) })
	return m
}

// SetLeader begins a new term with a leader, or without one if the member is nil. Without a leader, writes, heartbeats and
// linearizable reads fail at once with [fault.ErrNoLeader].
func (l *Log) SetLeader(m *Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leader = m
	l.term++
	if m != nil {
		m.catchUp()
	}
}

// Close stops all nodes.
func (l *Log) Close() {
	for _, m := range l.all() {
		m.Node.BeginShutdown()
		m.stop()
	}
	l.running.Wait()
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

var errNoLeader = fmt.Errorf("%w is elected", fault.ErrNoLeader)

// commit appends an entry and lets the members apply it. The caller holds the lock.
func (l *Log) commit(op fsm.Operation) (fsm.Result, error) {
	if l.leader == nil {
		return fsm.Result{}, errNoLeader
	}
	l.entries = append(l.entries, &raft.Log{
		Index: uint64(len(l.entries)) + 1, Term: l.term, Type: raft.LogCommand,
		Data: l.leader.Machine.EncodeEntry(op.MinVersion(), l.leader.name, [][]byte{op.Command()}),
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

// Member is one node of a [Log]. It implements [node.Log], [node.Peers] and [node.Admin]. Its name is also its Raft ID.
type Member struct {
	Node    *node.Node
	Machine *fsm.Machine

	log       *Log
	name, url string
	stop      context.CancelFunc
	handlers  sync.Map // by name of the call

	applied  int       // number of entries
	pausedAt time.Time // zero unless the member is paused
}

// catchUp applies the missing entries and returns the response to each. The caller holds the lock.
func (m *Member) catchUp() []any {
	missing := m.log.entries[m.applied:]
	m.applied, m.pausedAt = len(m.log.entries), time.Time{}
	return m.Machine.ApplyBatch(missing)
}

// Pause lets a follower fall behind: it applies no entries until [Member.Resume], or until it becomes the leader.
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
func (m *Member) Propose(_ context.Context, op fsm.Operation) (fsm.Result, error) {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	return m.log.commit(op)
}

// ProposeAsLeader implements [node.Log].
func (m *Member) ProposeAsLeader(_ context.Context, op fsm.Operation) (fsm.Result, error) {
	m.log.mu.Lock()
	defer m.log.mu.Unlock()
	if m.log.leader != m {
		return fsm.Result{}, fault.ErrNotLeader
	}
	return m.log.commit(op)
}

// ReadIndex implements [node.Log].
func (m *Member) ReadIndex(context.Context) (uint64, error) {
	leader, _ := m.log.leadership()
	if leader == nil {
		return 0, errNoLeader
	}
	return leader.Machine.Applied(), nil
}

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
