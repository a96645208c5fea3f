// Package simnet simulates a network for clusters that run in the virtual time of
// [testing/synctest]. It can delay and drop traffic and partition the network. All of its types are
// safe for concurrent use.
package simnet

import (
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// connectionTimeout limits how long a connection between two hosts survives without a link, like TCP_USER_TIMEOUT.
const connectionTimeout = 11 * time.Second

// packetBytes is the size of a full packet. So much arrives at a time on a link with a limited rate.
const packetBytes = 1500

var (
	errTimeout = errors.New("connection timed out")
	errReset   = errors.New("connection reset by peer")
	errRefused = syscall.ECONNREFUSED
)

// Network connects hosts, which are named by their IP addresses. Its mutex guards all links, streams and listeners.
type Network struct {
	mu        sync.Mutex
	random    *rand.Rand
	links     map[[2]string]*link // by sender and receiver
	listeners map[string]*listener
	streams   map[*stream]bool // open ones
	filters   map[*filter]bool
}

// New returns a network without faults.
func New(random *rand.Rand) *Network {
	return &Network{
		random: random, links: map[[2]string]*link{}, listeners: map[string]*listener{}, streams: map[*stream]bool{},
		filters: map[*filter]bool{},
	}
}

// Quality describes the packets of a link. Each packet is delayed by Delay plus a random part of Jitter.
type Quality struct {
	Delay, Jitter time.Duration
	Loss          float64 // share of lost packets

	BytesPerSecond int // of each connection; 0 means no limit
}

// Normal returns the quality of a link without faults.
func Normal() Quality { return Quality{Delay: 200 * time.Microsecond, Jitter: 300 * time.Microsecond} }

// link is one direction between two hosts.
type link struct {
	from, to string
	quality  Quality
	cuts     int           // number of faults that cut the link
	healing  chan struct{} // closed when the current cut ends
	healed   time.Time     // when the last cut ended
	resent   time.Time     // when data that was sent before healed arrives
}

// link returns the link between two hosts. The network must be locked.
func (n *Network) link(from, to string) *link {
	key := [2]string{from, to}
	if n.links[key] == nil {
		n.links[key] = &link{from: from, to: to, quality: Normal(), healing: make(chan struct{})}
	}
	return n.links[key]
}

// Cut loses all packets from one host to another until heal is called. TCP sends lost data again afterwards. If the cut
// takes longer than the connection timeout, all connections between the hosts fail.
func (n *Network) Cut(from, to string) (heal func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l, start := n.link(from, to), time.Now()
	l.cuts++
	timeout := time.AfterFunc(connectionTimeout, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		for s := range n.streams {
			if (s.link.from == from && s.link.to == to) || (s.link.from == to && s.link.to == from) {
				s.fail(errTimeout)
			}
		}
	})
	return func() {
		timeout.Stop()
		n.mu.Lock()
		defer n.mu.Unlock()
		if l.cuts--; l.cuts > 0 {
			return
		}
		close(l.healing)
		l.healing, l.healed = make(chan struct{}), time.Now()
		// The pauses between two tries of TCP double.
		l.resent = l.healed.Add(time.Duration(n.random.Int64N(1 + int64(min(l.healed.Sub(start), 3*time.Second)))))
		for s := range n.streams {
			if s.link == l {
				s.wake()
			}
		}
	}
}

// SetQuality changes the packets from one host to another.
func (n *Network) SetQuality(from, to string, q Quality) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link(from, to).quality = q
}

// packet returns the delay of the next packet, and whether it is lost. The network must be locked.
func (n *Network) packet(l *link) (delay time.Duration, lost bool) {
	delay = l.quality.Delay + time.Duration(n.random.Int64N(int64(l.quality.Jitter)))
	return delay, l.cuts > 0 || n.random.Float64() < l.quality.Loss
}

// segment returns the delay of data that TCP sends again after each loss. The network must be locked.
func (n *Network) segment(l *link) time.Duration {
	delay, lost := n.packet(l)
	for timeout := 200 * time.Millisecond; lost && l.cuts == 0 && timeout < connectionTimeout; timeout *= 2 {
		var next time.Duration
		next, lost = n.packet(l)
		delay += timeout + next
	}
	return delay
}

// conn is one end of a TCP connection, a [net.Conn]. Writes never block.
type conn struct {
	in, out       *stream
	local, remote net.Addr
}

func (c *conn) Read(b []byte) (int, error)        { return c.in.read(b) }
func (c *conn) Write(b []byte) (int, error)       { return c.out.write(b) }
func (c *conn) LocalAddr() net.Addr               { return c.local }
func (c *conn) RemoteAddr() net.Addr              { return c.remote }
func (c *conn) SetWriteDeadline(time.Time) error  { return nil }
func (c *conn) SetReadDeadline(t time.Time) error { return c.SetDeadline(t) }

func (c *conn) SetDeadline(t time.Time) error {
	c.in.network.mu.Lock()
	defer c.in.network.mu.Unlock()
	c.in.deadline = t
	c.in.wake()
	return nil
}

// Close closes the connection. The other end can still read what was written before.
func (c *conn) Close() error {
	c.in.network.mu.Lock()
	defer c.in.network.mu.Unlock()
	c.out.closed = true
	c.out.wake()
	c.in.fail(net.ErrClosed)
	return nil
}

// stream is one direction of a connection. Its fields are guarded by the network's mutex.
type stream struct {
	network  *Network
	link     *link
	toPort   bool          // The writer has opened the connection.
	changed  chan struct{} // wakes the reader
	segments []segment
	closed   bool      // by the writer; the reader gets the segments first
	orphaned bool      // The process of the writer was killed. Nothing that it still writes may arrive.
	err      error     // for the reader, immediately
	deadline time.Time // of the reader
	busy     time.Time // until when a link with a limited rate carries the bytes that were read last
}

// segment is the data of one write.
type segment struct {
	data          []byte
	sent, arrives time.Time
}

// newStream opens a stream. The network must be locked.
func (n *Network) newStream(from, to string) *stream {
	s := &stream{network: n, link: n.link(from, to), changed: make(chan struct{}, 1)}
	n.streams[s] = true
	return s
}

func (s *stream) wake() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// fail discards all data and ends the stream. The network must be locked.
func (s *stream) fail(err error) {
	if s.err == nil {
		s.err, s.segments = err, nil
	}
	delete(s.network.streams, s)
	s.wake()
}

func (s *stream) write(b []byte) (int, error) {
	s.network.mu.Lock()
	defer s.network.mu.Unlock()
	switch {
	case s.closed:
		return 0, net.ErrClosed
	case s.err != nil || s.orphaned:
		return 0, errReset
	}
	now := time.Now()
	arrives := now.Add(s.network.segment(s.link))
	if n := len(s.segments); n > 0 && s.segments[n-1].arrives.After(arrives) {
		arrives = s.segments[n-1].arrives // TCP keeps the order.
	}
	s.segments = append(s.segments, segment{append([]byte(nil), b...), now, arrives})
	s.wake()
	return len(b), nil
}

func (s *stream) read(b []byte) (int, error) {
	for {
		n, next, err := s.tryRead(b)
		if n > 0 || err != nil {
			return n, err
		}
		var timeout <-chan time.Time
		if !next.IsZero() {
			timeout = time.After(time.Until(next))
		}
		select {
		case <-s.changed:
		case <-timeout:
		}
	}
}

// tryRead reads data that has arrived. If there is none, it returns when to try again, or zero if that is not known.
func (s *stream) tryRead(b []byte) (n int, next time.Time, err error) {
	s.network.mu.Lock()
	defer s.network.mu.Unlock()
	now := time.Now()
	switch {
	case s.err != nil:
		return 0, next, s.err
	case !s.deadline.IsZero() && !s.deadline.After(now):
		return 0, next, os.ErrDeadlineExceeded
	case s.link.cuts > 0:
		return 0, s.deadline, nil
	case len(s.segments) == 0 && s.closed:
		return 0, next, io.EOF
	case len(s.segments) == 0:
		return 0, s.deadline, nil
	}
	first := &s.segments[0]
	if s.network.drops(packet{from: s.link.from, to: s.link.to, toPort: s.toPort, bytes: len(first.data)}) {
		return 0, s.deadline, nil
	}
	arrives := first.arrives
	if first.sent.Before(s.link.healed) && arrives.Before(s.link.resent) {
		arrives = s.link.resent
	}
	if arrives.Before(s.busy) {
		arrives = s.busy
	}
	if arrives.After(now) {
		if !s.deadline.IsZero() && s.deadline.Before(arrives) {
			arrives = s.deadline
		}
		return 0, arrives, nil
	}
	if rate := s.link.quality.BytesPerSecond; rate > 0 {
		b = b[:min(len(b), len(first.data), packetBytes)]
		s.busy = now.Add(time.Duration(len(b)) * time.Second / time.Duration(rate))
	}
	n = copy(b, first.data)
	if first.data = first.data[n:]; len(first.data) == 0 {
		s.segments = s.segments[1:]
	}
	return n, next, nil
}
