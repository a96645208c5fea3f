package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

const (
	// maxGossipMessage limits the bytes of a message over TCP.
	// A node takes less than 1 KiB in the list of nodes.
	maxGossipMessage = 256 << 10

	// maxAnnounced limits the number of nodes, and the bytes of user data, that a message over TCP
	// may announce.
	maxAnnounced = 1024

	// The first byte of a message of memberlist is its kind.
	compoundMessage   = 7  // a count, the length of each message in two bytes, and the messages
	compressedMessage = 9  // never sent by a node, because compression is off
	checksumMessage   = 12 // a checksum of four bytes, and a message

	// minPacket is the size of the shortest valid packet: its kind, and one byte of content.
	minPacket = 2

	// checksumHeader is the size of the kind and the checksum at the start of a checksumMessage.
	checksumHeader = 5
)

// isPlainPacket reports whether a packet of an insecure node is not compressed, and has all the
// bytes that it announces. Memberlist v0.7.0 allocates what a message announces, up to 4 GiB, and
// decompresses up to 40 MiB. A secure node authenticates messages first.
func isPlainPacket(b []byte) bool {
	switch {
	case len(b) < minPacket || b[0] == compressedMessage:
		return false
	case b[0] == checksumMessage:
		return len(b) > checksumHeader && isPlainPacket(b[checksumHeader:])
	case b[0] == compoundMessage:
		count := int(b[1])
		start := 2 + 2*count // after the kind, the count and the lengths
		for n := range count {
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
		if b[0] > checksumMessage {
			return false // No node sends a message of this kind.
		}
		decoder := codec.NewDecoderBytes(b[1:], &codec.MsgpackHandle{})
		return decoder.Decode(&struct{}{}) == nil
	}
}

// streamFields has all fields of the messages that memberlist sends over TCP: a ping, a list of
// nodes, and a message of its user.
type streamFields struct {
	Nodes, UserStateLen, UserMsgLen             uint64
	SeqNo, SourcePort, Port, Incarnation, State uint64
	Node, SourceNode, Name                      string
	SourceAddr, Addr, Meta, Vsn                 []byte
	Join                                        bool
}

// checkedConn is an accepted connection of an insecure node.
// It checks a message before memberlist reads it; see [isPlainPacket].
type checkedConn struct {
	net.Conn
	message io.Reader // nil until the message was checked
}

var errGossipMessage = errors.New("invalid gossip message: encrypted, compressed or too large")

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
	if decoder.Decode(&header) != nil {
		return false
	}
	if max(header.Nodes, header.UserStateLen, header.UserMsgLen) > maxAnnounced {
		return false
	}
	for range header.Nodes {
		if decoder.Decode(&node) != nil {
			return false
		}
	}
	return true
}
