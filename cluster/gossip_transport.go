package cluster

import (
	"bytes"
	"context"
	"encoding/binary"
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

	// The first byte of a message of memberlist is its kind.
	compoundMessage   = 7  // a count, the length of each message in two bytes, and the messages
	compressedMessage = 9  // Nodes send none.
	checksumMessage   = 12 // a checksum of four bytes, and a message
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
	limited := &limitedTransport{Transport: config.Transport, streams: make(chan net.Conn), packets: make(chan *memberlist.Packet)}
	limited.stop = concurrent.Start(context.Background(),
		relay(config.Transport.PacketCh(), limited.packets, func(p *memberlist.Packet) (*memberlist.Packet, bool) {
			return p, g.tls != nil || isPlainPacket(p.Buf)
		}),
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

// limitedTransport is a transport whose accepted connections are limited in number, and whose messages in size.
type limitedTransport struct {
	memberlist.Transport
	streams chan net.Conn
	packets chan *memberlist.Packet
	stop    func()
}

func (t *limitedTransport) StreamCh() <-chan net.Conn { return t.streams }

func (t *limitedTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }

func (t *limitedTransport) Shutdown() error {
	defer t.stop() // The other transport waits until its last connection was taken.
	return t.Transport.Shutdown()
}

// isPlainPacket reports whether a packet of an open node is not compressed, and has all the bytes that it announces. Memberlist v0.7.0
// allocates what a message announces, up to 4 GiB, and decompresses up to 40 MiB. A closed node authenticates messages first.
func isPlainPacket(b []byte) bool {
	switch {
	case len(b) < 2 || b[0] == compressedMessage:
		return false
	case b[0] == checksumMessage:
		return len(b) > 5 && isPlainPacket(b[5:])
	case b[0] == compoundMessage:
		start := 2 + 2*int(b[1])
		for n := range int(b[1]) {
			if start > len(b) {
				return false
			}
			end := start + int(binary.BigEndian.Uint16(b[2+2*n:]))
			if end > len(b) || !isPlainPacket(b[start:end]) {
				return false
			}
			start = end
		}
		return true
	default:
		return b[0] < checksumMessage && codec.NewDecoderBytes(b[1:], &codec.MsgpackHandle{}).Decode(&struct{}{}) == nil
	}
}

// streamFields has all fields of the messages that memberlist sends over TCP: a ping, a list of nodes, and a message of its user.
type streamFields struct {
	Nodes, UserStateLen, UserMsgLen             uint64
	SeqNo, SourcePort, Port, Incarnation, State uint64
	Node, SourceNode, Name                      string
	SourceAddr, Addr, Meta, Vsn                 []byte
	Join                                        bool
}

// checkedConn is an accepted connection of an open node. It checks a message before memberlist reads it; see [isPlainPacket].
type checkedConn struct {
	net.Conn
	message io.Reader // nil until it was checked
}

var errGossipMessage = errors.New("the message is compressed, too large, or no gossip of an open node")

func (c *checkedConn) Read(b []byte) (int, error) {
	if c.message == nil {
		var read bytes.Buffer
		var kind [1]byte
		rest := io.LimitReader(c.Conn, maxGossipMessage)
		start := io.TeeReader(rest, &read)
		if _, err := io.ReadFull(start, kind[:]); err != nil {
			return 0, err
		}
		if kind[0] >= compressedMessage || !isPlainStream(start) {
			return 0, errGossipMessage
		}
		c.message = io.MultiReader(&read, rest)
	}
	return c.message.Read(b)
}

// isPlainStream reads the header of a message, and the nodes that it announces.
func isPlainStream(r io.Reader) bool {
	var handle codec.MsgpackHandle
	handle.ErrorIfNoField = true // The library allocates the announced size of a field that it skips.
	decoder := codec.NewDecoder(r, &handle)
	var header, node streamFields
	if decoder.Decode(&header) != nil || max(header.Nodes, header.UserStateLen, header.UserMsgLen) > 1024 {
		return false
	}
	for range header.Nodes {
		if decoder.Decode(&node) != nil {
			return false
		}
	}
	return true
}
