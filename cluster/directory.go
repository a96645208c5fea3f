package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
)

// directory finds the names and addresses of nodes by their Raft ids, and calls them. Gossip has the current ones. The
// configuration of Raft also has those of nodes that gossip has not found.
type directory struct {
	raft   *raftNode
	gossip *gossip
	port   *peer.Port

	self Server
}

// lookup returns the current name and address of a node. The error is a [peer.ErrUnreachable].
func (d *directory) lookup(raftID string) (Server, error) {
	if n, ok := d.gossip.node(raftID); ok {
		return n.server(), nil
	}
	if s, ok := serverIn(d.raft.servers(), raft.ServerID(raftID)); ok {
		return serverOf(s), nil
	}
	return Server{}, fmt.Errorf("%w: node %s is unknown", peer.ErrUnreachable, raftID)
}

// addressProvider gives Raft the current addresses of the servers. Gossip follows a node that comes back at another address.
type addressProvider struct{ gossip *gossip }

// ServerAddr returns an error if gossip does not know the server. Raft uses the address in its configuration then.
func (p addressProvider) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	n, ok := p.gossip.node(string(id))
	if !ok {
		return "", fmt.Errorf("gossip does not know node %s", id)
	}
	return Server{RaftID: n.RaftID, Name: n.Name, PeerAddr: n.PeerAddr}.address(), nil
}

// nameOf returns the name of a node, or its Raft id if the name is unknown.
func (d *directory) nameOf(raftID string) string {
	if raftID == d.raft.id {
		return d.self.Name
	}
	s, _ := d.lookup(raftID)
	return cmp.Or(s.Name, raftID)
}

// labelOf returns the name and the address of a node.
func (d *directory) labelOf(raftID string) string {
	s, _ := d.lookup(raftID)
	return fmt.Sprintf("%s (%s)", d.nameOf(raftID), cmp.Or(s.PeerAddr, "address unknown"))
}

// NodeNames returns the current names of all nodes by Raft id, read replicas included. Nodes with the same name have their
// Raft ids instead.
func (d *directory) NodeNames() map[string]string {
	names, count := map[string]string{d.raft.id: d.self.Name}, map[string]int{}
	for _, s := range d.raft.servers() {
		names[string(s.ID)] = d.nameOf(string(s.ID))
	}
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

// Voters returns the Raft ids of all voters.
func (d *directory) Voters() []string {
	voters := d.raft.voters()
	ids := make([]string, len(voters))
	for i, v := range voters {
		ids[i] = string(v.ID)
	}
	return ids
}

// Call sends a request to the node with a Raft id, and returns the answer of its handler. See [peer.Port.Call] for the errors.
// A call to this node needs no connection.
func (d *directory) Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error) {
	if raftID == d.raft.id {
		return d.port.CallLocal(ctx, name, request)
	}
	to, err := d.lookup(raftID)
	if err != nil {
		return nil, err
	}
	return d.port.Call(ctx, to.receiver(), name, request)
}

// Stream is like [Member.Call], for an answer of any length. The caller must close it.
func (d *directory) Stream(ctx context.Context, raftID, name string, request []byte) (io.ReadCloser, error) {
	to, err := d.lookup(raftID)
	if err != nil {
		return nil, err
	}
	return d.port.Stream(ctx, to.receiver(), name, request)
}

// callJSON is like [Member.Call], for a request and an answer in JSON. It ignores the answer if that parameter is nil.
func (d *directory) callJSON(ctx context.Context, raftID, name string, request, answer any) error {
	b, err := json.Marshal(request)
	if err != nil {
		return err
	}
	b, err = d.Call(ctx, raftID, name, b)
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(b, answer)
}
