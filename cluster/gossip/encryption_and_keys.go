package gossip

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

const (
	// maxGossipConnections limits the accepted TCP connections. Each lasts for one exchange.
	maxGossipConnections = 64

	// freePortTries is how often a free port is chosen if the configured port is 0.
	freePortTries = 10

	// encryptionVersion is the first byte of each encrypted packet.
	encryptionVersion = 1
)

// create starts a memberlist with a [guardedTransport].
// It opens the port unless the configuration has a transport.
func (g *Gossip) create(config *memberlist.Config) (*memberlist.Memberlist, error) {
	// As in memberlist, port 0 gets several tries: the port that the kernel chooses for TCP may be
	// in use for UDP.
	for try := 1; config.Transport == nil; try++ {
		plain, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
			BindAddrs: []string{config.BindAddr},
			BindPort:  config.BindPort,
			Logger:    config.Logger,
		})
		switch {
		case err == nil && config.BindPort == 0:
			config.Transport = plain
			config.AdvertisePort = plain.GetAutoBindPort()
		case err == nil:
			config.Transport = plain
		case config.BindPort != 0 || try == freePortTries:
			return nil, err
		}
	}
	config.Transport = newGuardedTransport(config.Transport, g.tls, g.Connections)
	return memberlist.Create(config)
}

// guardedTransport protects memberlist from input that it can't handle safely. It limits the number
// of accepted connections. On an insecure node, it checks the size of messages; see
// [isPlainPacket].
//
// On a secure node, it uses mutual TLS on TCP, and drops UDP packets that don't have the current
// version of memberlist's encryption. The gossip keys alone are not enough. Memberlist v0.7.0 does
// not authenticate the version, and panics if one of its own messages comes back with the old
// version. An attacker can get such a message, because memberlist sends an encrypted message to
// every unauthenticated client that connects.
type guardedTransport struct {
	memberlist.Transport
	tls         *auth.NodeDir // nil if the node is insecure
	connections *peer.Limit
	streams     chan net.Conn
	packets     chan *memberlist.Packet
	stop        func()
}

func newGuardedTransport(plain memberlist.Transport, dir *auth.NodeDir, connections *peer.Limit) *guardedTransport {
	t := &guardedTransport{
		Transport:   plain,
		tls:         dir,
		connections: connections,
		streams:     make(chan net.Conn),
		packets:     make(chan *memberlist.Packet),
	}
	t.stop = concurrent.Start(context.Background(),
		relay(plain.PacketCh(), t.packets, t.checkPacket),
		relay(plain.StreamCh(), t.streams, t.accept),
	)
	return t
}

func (t *guardedTransport) checkPacket(p *memberlist.Packet) (*memberlist.Packet, bool) {
	if t.tls == nil {
		return p, isPlainPacket(p.Buf)
	}
	return p, len(p.Buf) > 0 && p.Buf[0] == encryptionVersion
}

func (t *guardedTransport) accept(conn net.Conn) (net.Conn, bool) {
	conn, _ = t.connections.Count(conn)
	if t.tls == nil {
		return &checkedConn{Conn: conn}, true
	}
	// The handshake begins with the first read, within memberlist's deadline.
	return tls.Server(conn, t.tls.PeerConfig()), true
}

func (t *guardedTransport) StreamCh() <-chan net.Conn { return t.streams }

func (t *guardedTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }

func (t *guardedTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	plain, err := t.Transport.DialTimeout(address, timeout)
	if err != nil || t.tls == nil {
		return plain, err
	}
	return peer.DialTLS(ctx, plain, t.tls)
}

func (t *guardedTransport) Shutdown() error {
	// The relays stop last, because the wrapped transport waits until its last packet and
	// connection were taken.
	defer t.stop()
	return t.Transport.Shutdown()
}

// relay returns a task that passes values on. The function convert may replace a value, or drop it
// by returning false.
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

// UpdateKeys makes gossip use the current keys in the TLS directory. The first key encrypts. The
// keyring is never empty during the update. UpdateKeys must not be called concurrently.
func (g *Gossip) UpdateKeys() error {
	if g.tls == nil {
		return nil
	}
	keyring := g.keyring
	keys := g.tls.GossipKeys()

	var errs []error
	for _, key := range keys {
		errs = append(errs, keyring.AddKey(key))
	}
	errs = append(errs, keyring.UseKey(keys[0]))

	// RemoveKey moves the later keys in a list that gossip may be reading.
	// So remove the last one first.
	for _, old := range slices.Backward(slices.Clone(keyring.GetKeys())) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			errs = append(errs, keyring.RemoveKey(old))
		}
	}
	return errors.Join(errs...)
}
