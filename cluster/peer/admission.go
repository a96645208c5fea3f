package peer

import (
	"context"
	"errors"
	"slices"

	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

// ForeignCalls returns the server for calls that nodes outside the cluster may send too.
func (d *Directory) ForeignCalls() rpc.Server { return foreignServer{d} }

type foreignServer struct{ *Directory }

func (s foreignServer) Handle(name string, h Handler) {
	s.foreignCalls = append(s.foreignCalls, name)
	s.Port.Handle(name, h)
}

// admit implements [Config.Admit].
func (d *Directory) admit(ctx context.Context, from Process, call string) error {
	if !concurrent.Receive(ctx, d.started) {
		return ctx.Err()
	}
	if slices.Contains(d.foreignCalls, call) {
		return nil
	}
	if m, ok := FindMember(d.Members(), from.RaftID); ok {
		return d.admitMember(ctx, from, m)
	}

	// The sender is not in the configuration. It is admitted anyway if this node has no leader, or
	// if the sender is the leader, because this node may then have missed that the sender has
	// joined.
	if _, leader := d.raft.LeaderWithID(); leader != "" && string(leader) != from.RaftID {
		return errors.New("sender is not a member of the cluster")
	}
	return nil
}

// isMember implements [Config.IsMember].
func (d *Directory) isMember(p Process) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	member, ok := d.processes[p.RaftID]
	return ok && member == p
}
