package cluster

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/internal/concurrent"
)

const (
	// maxGossipConnections limits the accepted TCP connections. Each lasts for one exchange.
	maxGossipConnections = 64

	// maxGossipMessage limits the bytes of a message over TCP. A node takes less than 1 KiB in the list of nodes.
	maxGossipMessage = 256 << 10

	// compressedMessage is the first byte of a compressed message of memberlist. Nodes send none.
	compressedMessage = 9
)

// create starts a memberlist, with a [secureTransport] if the node is closed. It opens the port unless the configuration has a
// transport.
func (g *gossip) create(config *memberlist.Config) (*memberlist.Memberlist, error) {
	// As in memberlist, port 0 gets several tries: the port that the kernel chooses for TCP may be in use for UDP.
	for try := 1; config.Transport == nil; try++ {
		plain, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
			BindAddrs: []string{config.BindAddr}, BindPort: config.BindPort, Logger: config.Logger,
		})
		switch {
		case err == nil && config.BindPort == 0:
			config.Transport, config.AdvertisePort = plain, plain.GetAutoBindPort()
		case err == nil:
			config.Transport = plain
		case config.BindPort != 0 || try == 10:
			return nil, err
		}
	}
	limited := &limitedTransport{Transport: config.Transport, streams: make(chan net.Conn)}
	limited.stop = concurrent.Start(context.Background(),
		relay(config.Transport.StreamCh(), limited.streams, func(conn net.Conn) (net.Conn, bool) {
			conn, _ = g.connections.Count(conn)
			if g.tls == nil {
				conn = &checkedConn{Conn: conn}
			}
			return conn, true
		}))
	config.Transport = limited
	if g.tls != nil {
		config.Transport = newSecureTransport(limited, g.tls)
	}
	return memberlist.Create(config)
}

// limitedTransport is a transport whose accepted connections are limited in number and size.
type limitedTransport struct {
	memberlist.Transport
	streams chan net.Conn
	stop    func()
}

func (t *limitedTransport) StreamCh() <-chan net.Conn { return t.streams }

func (t *limitedTransport) Shutdown() error {
	defer t.stop() // The other transport waits until its last connection was taken.
	return t.Transport.Shutdown()
}

// checkedConn is an accepted connection of an open node. It checks the header of the message before memberlist reads it. Memberlist
// v0.7.0 allocates what a header announces, up to 100 MiB for each connection, and decompresses up to 40 MiB.
type checkedConn struct {
	net.Conn
	message io.Reader // nil until the header was checked
}

var errGossipMessage = errors.New("the message is compressed, too large, or no gossip of an open node")

func (c *checkedConn) Read(b []byte) (int, error) {
	if c.message == nil {
		var read bytes.Buffer
		var kind [1]byte
		var header struct{ Nodes, UserStateLen, UserMsgLen int }
		rest := io.LimitReader(c.Conn, maxGossipMessage)
		start := io.TeeReader(rest, &read)
		if _, err := io.ReadFull(start, kind[:]); err != nil {
			return 0, err
		}
		if kind[0] >= compressedMessage || codec.NewDecoder(start, &codec.MsgpackHandle{}).Decode(&header) != nil ||
			max(header.Nodes, header.UserStateLen, header.UserMsgLen) > 1024 {
			return 0, errGossipMessage
		}
		c.message = io.MultiReader(&read, rest)
	}
	return c.message.Read(b)
}
