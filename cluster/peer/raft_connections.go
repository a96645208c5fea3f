package peer

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// raftPreamble is the first byte of a Raft connection. An HTTP/2 connection starts with "PRI".
	raftPreamble = 'R'

	// preambleTimeout is how long a new connection may take to send its preamble.
	preambleTimeout = 3 * time.Second
)

// handshake passes a new connection on to Raft or to the server for calls.
// Its first byte tells them apart.
//
// The preamble of a Raft connection names the cluster and the Raft id of the receiver. The port
// closes the connection unless both are its own. Otherwise a node that lost its disk could vote
// under its former Raft id, although it has lost the votes and entries of that id. The preamble
// also names the sender, for [Config.Admit].
func (p *Port) handshake(conn net.Conn, uncount func()) {
	if p.config.TLS != nil {
		conn = p.acceptTLS(conn)
		if conn == nil {
			return
		}
	}

	_ = conn.SetReadDeadline(time.Now().Add(preambleTimeout))
	var first [1]byte
	_, err := io.ReadFull(conn, first[:])
	if err == nil && first[0] == hello {
		_, _ = conn.Write(first[:]) // If the write fails, the next read fails too.
		_, err = io.ReadFull(conn, first[:])
	}
	if err != nil {
		_ = conn.Close() // a port scan or a health check
		return
	}
	if first[0] != raftPreamble {
		_ = conn.SetReadDeadline(time.Time{})
		all := io.MultiReader(bytes.NewReader(first[:]), conn)
		p.calls.Put(&replayConn{Conn: conn, all: all, uncount: uncount})
		return
	}

	clusterID, raftID, from, err := readPreamble(conn)
	ownCluster := p.config.ClusterID()
	if err == nil && ownCluster == "" {
		p.config.RecordCluster(clusterID, conn.RemoteAddr().String(), "")
	}
	meantForThisNode := clusterID == ownCluster && raftID == p.config.RaftID
	if err == nil && meantForThisNode {
		err = p.config.Admit(p.open, parseProcess(from), "")
	}
	refused := err != nil || !meantForThisNode || ownCluster == ""
	if refused {
		p.config.Log.Debug("rejected Raft connection",
			"from", conn.RemoteAddr(), "cluster", clusterID, "own_cluster", ownCluster,
			"to", raftID, "own_id", p.config.RaftID, "error", err)
		_ = conn.Close()
		return
	}

	_ = conn.SetReadDeadline(time.Time{})
	uncount()
	p.raft.Put(p.senders.add(parseProcess(from).RaftID, conn))
}

// HasRaftConnection reports whether a node has an open Raft connection to this one. Raft closes a
// connection only between two messages. So if there is none, Raft has handled all entries from that
// node.
func (p *Port) HasRaftConnection(raftID string) bool {
	p.senders.mu.Lock()
	defer p.senders.mu.Unlock()
	return p.senders.open[raftID] > 0
}

// RaftDisconnected returns a channel that gets a value when the last Raft connection from some node
// has been closed. It is for one receiver.
func (p *Port) RaftDisconnected() <-chan struct{} { return p.senders.disconnected }

// RaftSilence returns for how long no byte has arrived on the Raft connections that a node has
// opened to this one. For an unknown node, it returns the longest possible duration.
//
// Unlike [raft.Raft.LastContact], it does not depend on this node's disk. And a part of a message
// counts, because a large entry on a slow link can crowd out the heartbeats.
func (p *Port) RaftSilence(raftID string) time.Duration {
	p.senders.mu.Lock()
	defer p.senders.mu.Unlock()
	return time.Since(p.senders.lastRead[raftID])
}

// forgetSenderAfter is how long [Port.RaftSilence] knows a silent node at least.
const forgetSenderAfter = time.Minute

// raftSenders tracks the Raft connections that other nodes have opened.
type raftSenders struct {
	disconnected chan struct{}

	mu       sync.Mutex
	open     map[string]int       // by Raft id
	lastRead map[string]time.Time // by Raft id
}

// add counts a connection until the returned one is closed.
func (s *raftSenders) add(raftID string, conn net.Conn) net.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[raftID]++
	maps.DeleteFunc(s.lastRead, func(_ string, at time.Time) bool { return time.Since(at) > forgetSenderAfter })

	uncount := sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.open[raftID]--
		if s.open[raftID] == 0 {
			delete(s.open, raftID)
			concurrent.Notify(s.disconnected)
		}
	})
	timed := timedConn{Conn: conn, senders: s, raftID: raftID}
	return countedConn{Conn: timed, uncount: uncount}
}

// timedConn notes the time of each read, for [Port.RaftSilence].
type timedConn struct {
	net.Conn
	senders *raftSenders
	raftID  string
}

func (c timedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.senders.mu.Lock()
		defer c.senders.mu.Unlock()
		c.senders.lastRead[c.raftID] = time.Now()
	}
	return n, err
}

type countedConn struct {
	net.Conn
	uncount func()
}

func (c countedConn) Close() error {
	c.uncount()
	return c.Conn.Close()
}

// preamble returns the start of a Raft connection: the cluster, the Raft id of the receiver, and
// the sender.
func preamble(clusterID, raftID string, from Process) []byte {
	b := []byte{raftPreamble}
	for _, s := range []string{clusterID, raftID, from.String()} {
		b = append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
	}
	return b
}

// readPreamble reads the preamble after its first byte.
func readPreamble(r io.Reader) (clusterID, raftID, from string, err error) {
	for _, s := range []*string{&clusterID, &raftID, &from} {
		if *s, err = readString(r); err != nil {
			return "", "", "", err
		}
	}
	return clusterID, raftID, from, nil
}

func readString(r io.Reader) (string, error) {
	var length [2]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return "", err
	}
	s := make([]byte, binary.BigEndian.Uint16(length[:]))
	_, err := io.ReadFull(r, s)
	return string(s), err
}

// replayConn is a connection whose first bytes were already read.
type replayConn struct {
	net.Conn
	all     io.Reader // these bytes, and then the connection
	uncount func()    // takes the connection out of [Port.Connections]
}

func (c *replayConn) Read(b []byte) (int, error) { return c.all.Read(b) }

// raftLayer returns the part of the port that Raft uses.
// The function translates the addresses in Raft's configuration.
func (p *Port) raftLayer(parse func(raft.ServerAddress) Address) raft.StreamLayer {
	return raftStreamLayer{ConnQueue: p.raft, port: p, parse: parse}
}

type raftStreamLayer struct {
	*concurrent.ConnQueue
	port  *Port
	parse func(raft.ServerAddress) Address
}

// OwnRaft is the address at which a node reaches its own Raft, without the network. Behind NAT, a
// node can't always connect to the address that it advertises.
const OwnRaft raft.ServerAddress = "self"

// Dial connects to the Raft of a node.
func (s raftStreamLayer) Dial(server raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if server == OwnRaft {
		sender, receiver := net.Pipe()
		s.Put(receiver)
		return s.port.track(sender), nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	to := s.parse(server)
	conn, err := s.port.dial(ctx, to.HostPort)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Write(preamble(s.port.config.ClusterID(), to.RaftID, s.port.self)); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}
