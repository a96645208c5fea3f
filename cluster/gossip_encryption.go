package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
)

// UpdateGossipKeys makes gossip use the present keys of [Config.TLS]. It must not be called concurrently.
func (m *Member) UpdateGossipKeys() error {
	return setKeys(m.gossip.keyring, m.config.TLS.GossipKeys())
}

// setKeys replaces the keys of a keyring, which is never empty in between. The first key encrypts.
func setKeys(keyring *memberlist.Keyring, keys [][]byte) error {
	var errs []error
	for _, key := range keys {
		errs = append(errs, keyring.AddKey(key))
	}
	errs = append(errs, keyring.UseKey(keys[0]))
	// RemoveKey moves the later keys in a list that gossip may be reading. So remove the last one first.
	for _, old := range slices.Backward(slices.Clone(keyring.GetKeys())) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			errs = append(errs, keyring.RemoveKey(old))
		}
	}
	return errors.Join(errs...)
}

// secureTransport is the transport of gossip on a closed node. It has mutual TLS on TCP, and drops UDP packets of another version of
// memberlist's encryption than the present one.
//
// The keys alone are not enough. Memberlist v0.7.0 does not authenticate the version, and panics if it gets one of its own messages
// with the old version. It also sends such a message to every stranger who connects.
type secureTransport struct {
	memberlist.Transport
	tls     *auth.NodeDir
	packets chan *memberlist.Packet
	streams chan net.Conn
	stop    func()
}

// encryptionVersion is the first byte of each encrypted packet.
const encryptionVersion = 1

func newSecureTransport(plain memberlist.Transport, dir *auth.NodeDir) *secureTransport {
	t := &secureTransport{Transport: plain, tls: dir, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn)}
	t.stop = concurrent.Start(context.Background(),
		relay(plain.PacketCh(), t.packets, func(p *memberlist.Packet) (*memberlist.Packet, bool) {
			return p, len(p.Buf) > 0 && p.Buf[0] == encryptionVersion
		}),
		// The handshake begins with the first read, within memberlist's deadline.
		relay(plain.StreamCh(), t.streams, func(conn net.Conn) (net.Conn, bool) { return tls.Server(conn, dir.PeerConfig()), true }),
	)
	return t
}

// relay returns a task that passes values on. The function convert may replace a value, or drop it by returning false.
func relay[T any](from <-chan T, to chan<- T, convert func(T) (T, bool)) func(context.Context) {
	return func(ctx context.Context) {
		for {
			select {
			case value := <-from:
				if value, ok := convert(value); ok {
					select {
					case to <- value:
					case <-ctx.Done():
					}
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

func (t *secureTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }

func (t *secureTransport) StreamCh() <-chan net.Conn { return t.streams }

func (t *secureTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	plain, err := t.Transport.DialTimeout(address, timeout)
	if err != nil {
		return nil, err
	}
	return peer.DialTLS(ctx, plain, t.tls)
}

func (t *secureTransport) Shutdown() error {
	defer t.stop() // The other transport waits until its last packet was taken.
	return t.Transport.Shutdown()
}
