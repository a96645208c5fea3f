package peer

import (
	"bytes"
	"io"
	"net"
	"time"
)

const (
	// raftPreamble is the first byte of a Raft connection. An HTTP/2 connection starts with "PRI".
	raftPreamble = 'R'

	// preambleTimeout is how long a new connection may take to send its preamble.
	preambleTimeout = 3 * time.Second
)

// handshake passes a new connection on to Raft or to the server for calls. Its first byte tells them apart.
//
// The preamble of a Raft connection names the cluster and the Raft id of the receiver. The port closes the connection unless
// both are its own. Otherwise a node that lost its disk could vote in the name of the node that it was, whose votes and
// entries are lost.
func (p *Port) handshake(conn net.Conn) {
	_ = conn.SetReadDeadline(time.Now().Add(preambleTimeout))
	var first [1]byte
	if _, err := io.ReadFull(conn, first[:]); err != nil {
		_ = conn.Close() // a port scan or a health check
		return
	}
	if first[0] != raftPreamble {
		_ = conn.SetReadDeadline(time.Time{})
		p.calls.put(&replayConn{Conn: conn, all: io.MultiReader(bytes.NewReader(first[:]), conn)})
		return
	}
	clusterID, raftID, err := readPreamble(conn)
	own := p.config.ClusterID()
	if err == nil && own == "" {
		p.config.Hear(clusterID, conn.RemoteAddr().String(), "")
	}
	if err != nil || own == "" || clusterID != own || raftID != p.config.RaftID {
		p.config.Log.Debug("a Raft connection was refused", "from", conn.RemoteAddr(), "cluster", clusterID, "own_cluster", own,
			"to", raftID, "own_id", p.config.RaftID, "error", err)
		_ = conn.Close()
		return
	}
	p.raft.put(&stallConn{Conn: conn})
}

// preamble returns the start of a Raft connection: the cluster, and the Raft id of the receiver.
func preamble(clusterID, raftID string) []byte {
	b := append([]byte{raftPreamble, byte(len(clusterID))}, clusterID...)
	b = append(b, byte(len(raftID)))
	return append(b, raftID...)
}

// readPreamble reads the preamble after its first byte.
func readPreamble(r io.Reader) (clusterID, raftID string, err error) {
	if clusterID, err = readString(r); err != nil {
		return "", "", err
	}
	raftID, err = readString(r)
	return clusterID, raftID, err
}

func readString(r io.Reader) (string, error) {
	var length [1]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return "", err
	}
	s := make([]byte, length[0])
	_, err := io.ReadFull(r, s)
	return string(s), err
}

// replayConn is a connection whose first bytes were already read.
type replayConn struct {
	net.Conn
	all io.Reader // these bytes, and then the connection
}

func (c *replayConn) Read(b []byte) (int, error) { return c.all.Read(b) }
