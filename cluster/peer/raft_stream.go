package peer

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// RaftLayer returns the part of the port that Raft uses. The function translates the addresses in Raft's configuration.
func (p *Port) RaftLayer(parse func(raft.ServerAddress) Address) raft.StreamLayer {
	return raftStreamLayer{p.raft, p, parse}
}

type raftStreamLayer struct {
	*connQueue
	port  *Port
	parse func(raft.ServerAddress) Address
}

// Dial connects to the Raft of another node.
func (s raftStreamLayer) Dial(server raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	to := s.parse(server)
	conn, err := s.port.connections.dial(ctx, to.HostPort)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Write(preamble(s.port.config.ClusterID(), to.RaftID)); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// stallTimeout is how long a Raft message may stop before it is complete.
const stallTimeout = 10 * time.Second

// stallConn is a Raft connection that another node has opened. It fails if a message stops before it is complete.
//
// Raft receives a snapshot on the goroutine that also votes and appends entries, without a deadline. A sender that is paused
// during a snapshot would block this node. Between two messages, a connection may be idle forever. Raft answers every
// message, so an unanswered connection is in the middle of a message.
//
// Raft uses the connection on one goroutine.
type stallConn struct {
	net.Conn
	unanswered bool
}

func (c *stallConn) Read(b []byte) (int, error) {
	var deadline time.Time
	if c.unanswered {
		deadline = time.Now().Add(stallTimeout)
	}
	if err := c.SetReadDeadline(deadline); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(b)
	c.unanswered = c.unanswered || n > 0
	return n, err
}

func (c *stallConn) Write(b []byte) (int, error) {
	c.unanswered = false
	return c.Conn.Write(b)
}
