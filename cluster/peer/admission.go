package peer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/singleflight"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

// callProcess returns the [peer.Process] that runs a node.
const callProcess = "process"

const (
	// processTimeout is how long a member may take to respond at its address before another process can take its place.
	processTimeout = 3 * time.Second

	claimInterval = 250 * time.Millisecond // see [admission.checkClaims]
)

// admission decides which process is a member. A Raft id is not enough, because a copy of a data directory has it too.
//
// A new process is refused while another one responds at the address of that member. Otherwise it is the member from then on, and
// its address is that of the member. This is the only way in which the address of a member changes.
//
// A refused process takes no part in the cluster until it is restarted; see [removalWatcher]. Otherwise it would replace the
// original during a restart, and it lacks the votes and entries of the original.
type admission struct {
	raft *raftNode
	port *peer.Port
	log  *slog.Logger

	checks singleflight.Group // by process

	mu      sync.Mutex
	members map[string]peer.Process // by Raft id
	copies  map[string]refusedCopy  // the last one of each Raft id
	claims  map[string]string       // addresses that gossip has named for members, and that have not been checked yet
}

type refusedCopy struct {
	process peer.Process
	err     error // a [fault.ErrConflict]
}

func newAdmission(r *raftNode, log *slog.Logger) *admission {
	return &admission{
		raft: r, log: log, members: map[string]peer.Process{}, copies: map[string]refusedCopy{}, claims: map[string]string{},
	}
}

// admit implements [peer.Config.Admit].
func (a *admission) admit(ctx context.Context, from peer.Process, call string) error {
	select {
	case <-a.raft.started:
	case <-ctx.Done():
		return ctx.Err()
	}
	if call == callProcess || call == callJoin || strings.HasPrefix(call, bootstrapPrefix) {
		return nil
	}
	if s, ok := serverIn(a.raft.servers(), raft.ServerID(from.RaftID)); ok {
		return a.admitMember(ctx, from, serverOf(s))
	}
	// This node may have missed that the sender has joined: if it has no leader, or if the sender is its leader. And a removed node
	// must be able to learn of its removal.
	if _, leader := a.raft.LeaderWithID(); leader != "" && string(leader) != from.RaftID && call != callRole {
		return errors.New("the node is not a member of the cluster")
	}
	return nil
}

// admitMember decides about a process that has the Raft id of a server.
func (a *admission) admitMember(ctx context.Context, p peer.Process, s Server) error {
	a.mu.Lock()
	member, refused := a.members[p.RaftID], a.copies[p.RaftID]
	a.mu.Unlock()
	switch p {
	case member:
		return nil
	case refused.process:
		return refused.err
	}
	select { // The check may take longer than the sender waits. The sender's next call gets the result then.
	case result := <-a.checks.DoChan(p.String(), func() (any, error) { return nil, a.check(context.WithoutCancel(ctx), p, s) }):
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// check asks who runs at the address of a server, and records whether a process is that server or a copy.
func (a *admission) check(ctx context.Context, p peer.Process, s Server) error {
	s = a.locate(s)
	running, err := a.processAt(ctx, s.receiver())
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil || running == p {
		a.members[p.RaftID] = p
		return nil
	}
	a.members[p.RaftID] = running
	a.log.Warn("a process with a copy of the data directory of a running node is refused: stop that process",
		"node", s.Name, "peer", s.PeerAddr, "copy", p.Addr)
	err = refusef("this process uses a copy of the data directory of node %s, which runs at %s", s.Name, s.PeerAddr)
	a.copies[p.RaftID] = refusedCopy{p, err}
	return err
}

// processAt returns the process that runs a node at an address. It fails if another node responds there, or none.
func (a *admission) processAt(ctx context.Context, at peer.Address) (p peer.Process, err error) {
	ctx, cancel := context.WithTimeout(ctx, processTimeout)
	defer cancel()
	response, err := a.port.Call(ctx, at, callProcess, nil)
	for errors.Is(err, peer.ErrNoResponse) && concurrent.Sleep(ctx, leaderRetryInterval) { // The connection may have been an old one.
		response, err = a.port.Call(ctx, at, callProcess, nil)
	}
	if err != nil {
		return p, err
	}
	if json.Unmarshal(response, &p) != nil || p.RaftID != at.RaftID {
		return peer.Process{}, fmt.Errorf("the response from %s does not confirm node %s", at.HostPort, at.RaftID)
	}
	return p, nil
}

func (a *admission) handleProcess(context.Context, []byte) ([]byte, error) {
	return json.Marshal(a.port.Self())
}

// locate returns a server of the configuration with the address of its process, if that is known.
func (a *admission) locate(s Server) Server {
	a.mu.Lock()
	defer a.mu.Unlock()
	if p, ok := a.members[s.RaftID]; ok {
		s.PeerAddr = p.Addr
	}
	return s
}

// isMember implements [peer.Config.IsMember].
func (a *admission) isMember(p peer.Process) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	member, ok := a.members[p.RaftID]
	return ok && member == p
}

// configuration returns the servers of Raft, and whether there is a leader. It does not wait until Raft has started.
func (a *admission) configuration() (servers []raft.Server, hasLeader, started bool) {
	select {
	case <-a.raft.started:
		_, leader := a.raft.LeaderWithID()
		return a.raft.servers(), leader != "", true
	default:
		return nil, false, false
	}
}

// acceptsAddress reports whether gossip may accept a member at a peer address. It refuses a new address until
// [admission.checkClaims] has admitted the process there. It does not block.
func (a *admission) acceptsAddress(member Server, address string) bool {
	if a.locate(member).PeerAddr == address {
		return true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.claims[member.RaftID] = address // One for each member, so that forged messages cause few connections.
	return false
}

// checkClaims decides about the processes at the addresses that gossip has named, until ctx ends. So the members find each other
// after all of them have moved.
func (a *admission) checkClaims(ctx context.Context) {
	for concurrent.Sleep(ctx, claimInterval) {
		a.mu.Lock()
		claims := maps.Clone(a.claims)
		clear(a.claims)
		a.mu.Unlock()
		var checks sync.WaitGroup
		for id, address := range claims {
			checks.Go(func() {
				if p, err := a.processAt(ctx, peer.Address{RaftID: id, HostPort: address}); err == nil {
					_ = a.admit(ctx, p, "") // It logs a refusal.
				}
			})
		}
		checks.Wait()
	}
}
