package memlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/pause"
)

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

// HandleStream implements [node.Peers].
func (m *Member) HandleStream(name string, h func(ctx context.Context, request []byte, answer io.Writer) error) {
	m.Handle(name, func(ctx context.Context, request []byte) ([]byte, error) {
		var answer bytes.Buffer
		err := h(ctx, request, &answer)
		return answer.Bytes(), err
	})
}

// Call implements [node.Peers].
func (m *Member) Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error) {
	for _, to := range m.log.all() {
		if h, ok := to.handlers.Load(name); ok && to.name == raftID {
			return h.(handler)(ctx, request)
		}
	}
	return nil, fmt.Errorf("%w: no node %q answers the call %q", fault.ErrNodeNotFound, raftID, name)
}

// Stream implements [node.Peers].
func (m *Member) Stream(ctx context.Context, raftID, name string, request []byte) (io.ReadCloser, error) {
	answer, err := m.Call(ctx, raftID, name, request)
	return io.NopCloser(bytes.NewReader(answer)), err
}

// CallLeaderIdempotent implements [node.Peers]. It repeats the call until a new leader has noticed its election.
func (m *Member) CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error) {
	for {
		leader, _ := m.log.leadership()
		if leader == nil {
			return nil, errNoLeader
		}
		if answer, err := m.Call(ctx, leader.name, name, request); !errors.Is(err, fault.ErrNotLeader) {
			return answer, err
		}
		if !pause.For(ctx, time.Millisecond) {
			return nil, errNoLeader
		}
	}
}
