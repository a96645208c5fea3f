package workaround

import (
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

// SendCommitNotice sends a request with the commit index, once. Raft does not know of it.
//
// It uses other connections than Raft. Raft has one pool for all its requests to a node, so a
// heartbeat might have to wait for a new connection. On a slow link, the leader would step down.
func (t *Transport) SendCommitNotice(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) error {
	return t.notices.AppendEntries(id, address, request, response)
}

// newSendingTransport returns a transport that receives no requests. Its Close leaves
// [Config.Stream] open.
func newSendingTransport(c Config) *raft.NetworkTransport {
	layer := dialingLayer{Listener: concurrent.NewConnQueue(c.Stream.Addr()), dialer: deadlineLayer{c.Stream}}
	return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: layer, MaxPool: 2, Logger: c.Logger})
}

// dialingLayer is a [raft.StreamLayer] whose listener gets no connections.
type dialingLayer struct {
	net.Listener
	dialer raft.StreamLayer
}

func (l dialingLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return l.dialer.Dial(address, timeout)
}
