package peer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/fault"
)

// directory finds the names and addresses of nodes by their Raft ids, and calls them.
type directory struct {
	raft      *raftNode
	gossip    *gossip
	admission *admission
	port      *peer.Port

	self          Server
	refusedAsCopy atomic.Pointer[error] // the response with which a node has refused this process; see [admission]
}

// lookup returns the current name and address of a node. The error is a [peer.ErrUnreachable].
//
// Gossip only has the address of a node that is not in the configuration. It does not decide the address of a member; see
// [admission].
func (d *directory) lookup(raftID string) (Server, error) {
	s, _, err := d.find(raftID)
	return s, err
}

// find is like lookup, and also reports whether only gossip has named the address.
func (d *directory) find(raftID string) (s Server, isHint bool, err error) {
	if listed, ok := serverIn(d.raft.servers(), raft.ServerID(raftID)); ok && raftID != d.raft.id {
		n, _ := d.gossip.confirmedNode(raftID)
		s = d.admission.locate(serverOf(listed))
		s.Name = cmp.Or(n.Name, s.Name)
		return s, false, nil
	}
	if n, ok := d.gossip.node(raftID); ok {
		return n.server(), raftID != d.raft.id, nil
	}
	return s, false, fmt.Errorf("%w: node %s is unknown", peer.ErrUnreachable, raftID)
}

// receiver returns where to send a request for a node. If only gossip has named the address, the node there must first confirm its
// id. A node without a cluster does not ask, because its requests only describe nodes.
func (d *directory) receiver(ctx context.Context, raftID string) (peer.Address, error) {
	s, isHint, err := d.find(raftID)
	if isHint && d.gossip.localMeta().ClusterID != "" {
		if _, err := d.admission.processAt(ctx, s.receiver()); err != nil {
			return peer.Address{}, fmt.Errorf("node %s %w: %s", s.PeerAddr, peer.ErrUnreachable, err.Error())
		}
	}
	return s.receiver(), err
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

// NodeURLs returns the base URLs of the API of all nodes, read replicas included. A URL is "" until its node has told it.
func (d *directory) NodeURLs() (urls []string) {
	for _, s := range d.raft.servers() {
		n, _ := d.gossip.confirmedNode(string(s.ID))
		urls = append(urls, n.url())
	}
	return urls
}

// Voters returns the Raft ids of all voters.
func (d *directory) Voters() []string { return idsOf(d.raft.voters()) }

// OtherNodes returns the Raft ids of all other nodes, read replicas included.
func (d *directory) OtherNodes() []string { return idsOf(d.raft.others()) }

func idsOf(servers []raft.Server) []string {
	ids := make([]string, len(servers))
	for i, s := range servers {
		ids[i] = string(s.ID)
	}
	return ids
}

// Call sends a request to the node with a Raft id, and returns the response of its handler. See [peer.Port.Call] for the errors.
// A call to this node needs no connection.
func (d *directory) Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error) {
	if raftID == d.raft.id {
		return d.port.CallLocal(ctx, name, request)
	}
	to, err := d.receiver(ctx, raftID)
	if err != nil {
		return nil, err
	}
	response, err := d.port.Call(ctx, to, name, request)
	if errors.Is(err, peer.ErrRefused) && errors.Is(err, fault.ErrConflict) {
		d.refusedAsCopy.CompareAndSwap(nil, &err)
	}
	return response, err
}

// Stream is like [Member.Call], for a response of any length. The caller must close it.
func (d *directory) Stream(ctx context.Context, raftID, name string, request []byte) (io.ReadCloser, error) {
	to, err := d.receiver(ctx, raftID)
	if err != nil {
		return nil, err
	}
	return d.port.Stream(ctx, to, name, request)
}

// callJSON is like [Member.Call], for a request and a response in JSON. It ignores the response if that parameter is nil.
func (d *directory) callJSON(ctx context.Context, raftID, name string, request, response any) error {
	b, err := json.Marshal(request)
	if err != nil {
		return err
	}
	b, err = d.Call(ctx, raftID, name, b)
	if err != nil || response == nil {
		return err
	}
	return json.Unmarshal(b, response)
}

// rpcHeader returns the header of a Raft message from this node.
func (d *directory) rpcHeader() raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(d.raft.id),
		Addr:            d.raft.transport.EncodePeer(raft.ServerID(d.raft.id), raft.ServerAddress(d.self.PeerAddr)),
	}
}
