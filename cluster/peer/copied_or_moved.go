package peer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/concurrent"
)

// Admission decides which process is a member.
// A Raft id is not enough, because a copy of a data directory has it too.
//
// A new process is refused while another process responds at the address of that member. Otherwise
// the new process is the member from then on, and its address becomes the member's address. This is
// the only way in which the address of a member changes.

const callProcess rpc.Method[rpc.None, Process] = "process"

const (
	// processTimeout is how long a member may take to respond at its address before another process
	// can take its place.
	processTimeout = 3 * time.Second

	processRetryInterval = 20 * time.Millisecond
)

type refusedCopy struct {
	process Process
	err     error // a [fault.ErrConflict]
}

// RefusedAsCopy returns the error with which a member has refused this process as a copy, or nil.
// Such a process must take no part in the cluster. Otherwise it would replace the original during a
// restart, and it lacks the votes and entries of the original.
func (d *Directory) RefusedAsCopy() error {
	if err := d.refusedAsCopy.Load(); err != nil {
		return *err
	}
	return nil
}

// admitMember decides about a process that has the Raft id of a member.
func (d *Directory) admitMember(ctx context.Context, p Process, m Member) error {
	d.mu.Lock()
	d.lastCalls[p.RaftID] = time.Now()
	member := d.processes[p.RaftID]
	refused := d.copies[p.RaftID]
	d.mu.Unlock()
	switch p {
	case member:
		return nil
	case refused.process:
		return refused.err
	}

	// The check may take longer than the sender waits. The sender's next call gets the result then.
	checked := d.checks.DoChan(p.String(), func() (any, error) {
		return nil, d.check(context.WithoutCancel(ctx), p, m)
	})
	select {
	case result := <-checked:
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// check asks who runs at the address of a member, and records whether a process is that member or a
// copy.
func (d *Directory) check(ctx context.Context, p Process, m Member) error {
	m = d.Locate(m)
	running, err := d.processAt(ctx, m.address())

	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil || running == p {
		d.processes[p.RaftID] = p
		concurrent.Notify(d.wake)
		return nil
	}

	d.processes[p.RaftID] = running
	d.log.Warn("rejected duplicate node started from a copied data directory",
		"node", m.Name, "peer", m.PeerAddr, "copy", p.Addr, "hint", "stop the process that is using the copy")
	err = fault.Conflictf("this data directory was copied from node %s, which is already running at %s",
		m.Name, m.PeerAddr)
	d.copies[p.RaftID] = refusedCopy{process: p, err: err}
	return err
}

// processAt returns the process that runs a node at an address.
// It fails if another node responds there, or none.
func (d *Directory) processAt(ctx context.Context, at Address) (Process, error) {
	ctx, cancel := context.WithTimeout(ctx, processTimeout)
	defer cancel()
	for {
		p, err := d.askProcess(ctx, at)
		// A missing response is worth another try, because the call may have used an old, dead
		// connection.
		if !errors.Is(err, ErrNoResponse) || !concurrent.Sleep(ctx, processRetryInterval) {
			return p, err
		}
	}
}

// askProcess is one try of processAt.
func (d *Directory) askProcess(ctx context.Context, at Address) (Process, error) {
	send := func(ctx context.Context, name string, b []byte) ([]byte, error) {
		return d.Port.Call(ctx, at, name, b)
	}
	p, err := callProcess.Send(ctx, send, rpc.None{})
	if err == nil && p.RaftID != at.RaftID {
		return Process{}, fmt.Errorf("process at %s did not identify itself as node %s", at.HostPort, at.RaftID)
	}
	return p, err
}

// Locate returns a member with the address of its process, if that is known.
func (d *Directory) Locate(m Member) Member {
	if m.RaftID == d.self.RaftID {
		m.PeerAddr = d.self.PeerAddr
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if p, ok := d.processes[m.RaftID]; ok {
		m.PeerAddr = p.Addr
	}
	return m
}

// AcceptsAddress reports whether gossip may accept a member at a peer address. It refuses a new
// address until [Table.Run] has admitted the process there. It does not block.
func (d *Directory) AcceptsAddress(member Member, address string) bool {
	if d.Locate(member).PeerAddr == address {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// Only the last claim for each member is kept, so that forged messages cause few connections.
	d.claims[member.RaftID] = address
	return false
}

// takeClaims returns the addresses that gossip has named since the last call, by Raft id.
func (d *Directory) takeClaims() map[string]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer clear(d.claims)
	return maps.Clone(d.claims)
}

// checkClaim decides about the process at an address that gossip has named.
// In this way the members find each other even after all of them have got new addresses.
func (d *Directory) checkClaim(ctx context.Context, raftID, address string) {
	at := Address{RaftID: raftID, HostPort: address, NewConnection: true}
	if p, err := d.processAt(ctx, at); err == nil {
		_ = d.admit(ctx, p, "") // A refusal is logged by admit.
	}
}
