package gossip

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
)

// The first bytes of messages of memberlist.
const (
	pushPullMessage = 6
	userMessage     = 8
)

func TestIdleGossipConnectionsAreLimited(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n, _ := w.start()
		s := w.NewTransport("127.0.9.1")
		for range maxGossipConnections + 10 {
			if _, err := s.DialTimeout(n.Self().GossipAddr, time.Second); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		other, _ := w.start()
		if err := other.Join(n.Self().GossipAddr); err != nil {
			t.Errorf("another node joins: %v", err)
		}
		if got := n.Connections.Refusals.Load(); got != 11 {
			t.Errorf("%d connections were closed, want 11", got)
		}
	})
}

// readerConn is a connection that can only be read.
type readerConn struct {
	net.Conn
	from io.Reader
}

func (c readerConn) Read(b []byte) (int, error) { return c.from.Read(b) }

func readChecked(message []byte) ([]byte, error) {
	return io.ReadAll(&checkedConn{Conn: readerConn{from: bytes.NewReader(message)}})
}

// longField is a map whose unknown field announces 4 GiB.
const longField = "\x81\xa1x\xc9\xff\xff\xff\xff\x00"

func TestGossipPacketsThatTakeMuchMemoryAreDropped(t *testing.T) {
	t.Parallel()
	wrap := func(message string) []byte { // in a compound message with a checksum
		return append([]byte{checksumMessage, 0, 0, 0, 0, compoundMessage, 1, 0, byte(len(message))}, message...)
	}
	for message, want := range map[string]bool{
		string(gossipMessage(0, map[string]any{"SeqNo": 1})):                true,
		string(gossipMessage(compressedMessage, map[string]any{"Algo": 0})): false,
		"\x00" + longField: false,
	} {
		if isPlainPacket([]byte(message)) != want || isPlainPacket(wrap(message)) != want {
			t.Errorf("%q: want accepted to be %t", message, want)
		}
	}
}

func TestGossipMessagesThatTakeMuchMemoryAreRefused(t *testing.T) {
	t.Parallel()
	for name, message := range map[string][]byte{
		"compressed":   gossipMessage(compressedMessage, map[string]any{"Algo": 0}),
		"many nodes":   gossipMessage(pushPullMessage, map[string]any{"Nodes": 1 << 20}),
		"large state":  gossipMessage(pushPullMessage, map[string]any{"UserStateLen": 20 << 20}),
		"long message": gossipMessage(userMessage, map[string]any{"UserMsgLen": 20 << 20}),
		"long field":   append([]byte{pushPullMessage}, longField...),
		"long node":    append(gossipMessage(pushPullMessage, map[string]any{"Nodes": 1}), longField...),
	} {
		if _, err := readChecked(message); !errors.Is(err, errGossipMessage) {
			t.Errorf("%s: %v, want %v", name, err, errGossipMessage)
		}
	}
}

func FuzzGossipHeader(f *testing.F) {
	f.Add(append(gossipMessage(pushPullMessage, map[string]any{"Join": true}), "rest"...))
	f.Add([]byte{checksumMessage, 0, 0, 0, 0, compoundMessage, 1, 0, 2, 0, 0x80})
	f.Fuzz(func(t *testing.T, message []byte) {
		isPlainPacket(message)
		decodeNode(&memberlist.Node{Meta: message})
		if got, err := readChecked(message); err == nil &&
			!bytes.Equal(got, message[:min(len(message), maxGossipMessage)]) {
			t.Errorf("memberlist gets %q, want %q", got, message)
		}
	})
}

func gossipMessage(kind byte, fields map[string]any) []byte {
	b := bytes.NewBuffer([]byte{kind})
	codec.NewEncoder(b, &codec.MsgpackHandle{}).MustEncode(fields)
	return b.Bytes()
}
