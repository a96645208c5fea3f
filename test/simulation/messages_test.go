package simulation

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/musterhq/muster/cluster/peer"
)

// kind is the kind of a request of Raft.
type kind int

const (
	heartbeat kind = iota
	entries
	preVote
	vote
	snapshotPiece
	timeoutNow
	numKinds
)

// message is a request of Raft, or its response.
type message struct {
	from, to      *node
	kind          kind
	isResponse    bool
	changesMember bool // It has an entry with a configuration.
}

// classify reads the beginning of a request: a byte for its type, and the fields in MessagePack.
func (m *message) classify(data []byte) {
	m.kind = [...]kind{entries, vote, snapshotPiece, timeoutNow, preVote}[data[0]]
	if m.kind == entries && bytes.Contains(data, []byte("Entries\xc0")) &&
		bytes.Contains(data, []byte("PrevLogEntry\x00")) {
		m.kind = heartbeat
	}
	m.changesMember = m.kind == entries && bytes.Contains(data, []byte("Suffrage"))
}

// schedule decides when the messages of Raft arrive. It is safe for concurrent use.
type schedule struct {
	mu       sync.Mutex
	random   *rand.Rand
	rules    []*rule
	awaited  func(message) bool // nil unless await runs
	happened chan message
}

// rule holds back some of the messages to or from a node.
type rule struct {
	node             *node
	incoming         bool
	kinds            [2][numKinds]bool // of requests and of responses
	share            float64           // of these messages
	delay            time.Duration     // at most
	untilTermChanges bool              // of the receiver; a late message does the most harm right after that
	breaksConnection bool              // after the delay, so that the message is lost
	ended            chan struct{}     // closed when the fault ends
}

func (r *rule) matches(m message) bool {
	if (r.incoming && m.to != r.node) || (!r.incoming && m.from != r.node) {
		return false
	}
	if m.isResponse {
		return r.kinds[1][m.kind]
	}
	return r.kinds[0][m.kind]
}

// holdMessages is a fault that holds back or loses random kinds of messages to or from a node.
func (s *simulation) holdMessages(n *node) (end func()) {
	timeout := time.Duration(s.mix.multiplier) * 500 * time.Millisecond
	r := &rule{
		node: n, incoming: s.random.IntN(4) > 0, share: oneOf(s.random, 1, 1, 1, 1, 0.5, 0.1),
		ended: make(chan struct{}),
		delay: oneOf(s.random, s.duration(0, 3*timeout), s.duration(timeout, 3*timeout),
			s.duration(8*time.Second, 14*time.Second)),
		untilTermChanges: s.random.IntN(4) > 0, breaksConnection: s.random.IntN(3) == 0,
	}
	r.kinds = randomKinds(s.random)
	s.log.Info("messages are held back", "incoming", r.incoming, "requests", r.kinds[0], "responses", r.kinds[1],
		"share", r.share,
		"delay", r.delay, "until_term_changes", r.untilTermChanges, "lost", r.breaksConnection)
	return s.schedule.add(r)
}

// loseResponses is a fault that loses half of a node's responses to entries.
// The leader then sends entries that the node already has.
func (s *simulation) loseResponses(n *node) (end func()) {
	r := &rule{node: n, share: 0.5, breaksConnection: true, ended: make(chan struct{})}
	r.kinds[1][entries] = true
	return s.schedule.add(r)
}

// add applies a rule until the returned function is called.
func (s *schedule) add(r *rule) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rules = append(s.rules, r)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.rules = slices.DeleteFunc(s.rules, func(other *rule) bool { return other == r })
		close(r.ended)
	}
}

// randomKinds chooses kinds of requests and of responses: a single one, random ones, or mostly those that make a node
// write to its disk.
func randomKinds(random *rand.Rand) (kinds [2][numKinds]bool) {
	switch random.IntN(5) {
	case 0, 1:
		kinds[random.IntN(2)][oneOf(random, heartbeat, entries, entries, entries, preVote, vote, snapshotPiece,
			timeoutNow)] = true
	case 2:
		for k := range numKinds {
			kinds[0][k], kinds[1][k] = random.IntN(2) == 0, random.IntN(2) == 0
		}
	default:
		for k := range numKinds {
			held := k == entries || k == vote || k == snapshotPiece || random.IntN(4) == 0
			kinds[0][k], kinds[1][k] = held, held
		}
	}
	return kinds
}

// await waits for a message. Faults that begin when it returns also affect this message.
func (s *schedule) await(timeout time.Duration, awaited func(message) bool) (m message, ok bool) {
	happened := make(chan message, 1)
	s.mu.Lock()
	s.awaited, s.happened = awaited, happened
	s.mu.Unlock()
	select {
	case m, ok = <-happened:
	case <-time.After(timeout):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.awaited = nil
	return m, ok
}

// ruleFor returns the rule for a message that has arrived, or nil.
// The jitter mixes the order of messages that are released together.
func (s *schedule) ruleFor(m message) (_ *rule, jitter time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.awaited != nil && s.awaited(m) {
		s.awaited = nil
		s.happened <- m
		s.mu.Unlock()
		time.Sleep(time.Microsecond) // The faults begin.
		s.mu.Lock()
	}
	for _, r := range s.rules {
		if r.matches(m) && s.random.Float64() < r.share {
			return r, 1 + randomDuration(s.random, 10*time.Millisecond)
		}
	}
	return nil, 0
}

// scheduledNetwork is the network of a process, in which the schedule decides when a message of Raft arrives.
type scheduledNetwork struct {
	peer.Network
	node *node
}

func (n scheduledNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	if _, blocked := n.node.firewall.Load(address); blocked {
		return nil, syscall.EHOSTUNREACH
	}
	conn, err := n.Network.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return newScheduledConn(conn, n.node, true), nil
}

func (n scheduledNetwork) Listen(ctx context.Context, address string) (net.Listener, error) {
	listener, err := n.Network.Listen(ctx, address)
	return scheduledListener{listener, n.node}, err
}

type scheduledListener struct {
	net.Listener
	node *node
}

func (l scheduledListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return newScheduledConn(conn, l.node, false), nil
}

// scheduledConn is one end of a connection. It holds a message back before its receiver reads it, as a proxy could. So
// a request can also arrive after its sender has given up.
//
// It relies on the network in memory, where a read returns the bytes of one write at most.
type scheduledConn struct {
	net.Conn
	dialed bool
	close  func()
	closed chan struct{}

	isRaft  atomic.Bool // Otherwise the connection is for calls between nodes, and passes everything.
	started atomic.Bool // The first bytes have passed.

	// Only for Raft, which uses a connection on one goroutine at a time.
	incoming  message
	inRequest bool // The first bytes of a request have passed, and none of its response.
	unread    []byte
	deadline  time.Time // of the response
}

func newScheduledConn(conn net.Conn, local *node, dialed bool) *scheduledConn {
	c := &scheduledConn{Conn: conn, dialed: dialed, closed: make(chan struct{})}
	c.incoming = message{from: local.simulation.nodeAt(conn.RemoteAddr()), to: local, isResponse: dialed}
	c.close = sync.OnceFunc(func() { close(c.closed) })
	return c
}

// noteRequest looks at the bytes from the dialing end, and reports whether they begin a request of Raft.
func (c *scheduledConn) noteRequest(data []byte) (begins bool) {
	if !c.started.Swap(true) {
		c.isRaft.Store(data[0] == 'R') // the preamble
		return false
	}
	if !c.isRaft.Load() || c.inRequest {
		return false
	}
	c.inRequest = true
	c.incoming.classify(data)
	return true
}

func (c *scheduledConn) Write(b []byte) (int, error) {
	if c.dialed {
		c.noteRequest(b)
	} else if c.isRaft.Load() {
		c.inRequest = false
	}
	return c.Conn.Write(b)
}

func (c *scheduledConn) Read(b []byte) (int, error) {
	if len(c.unread) == 0 && !c.dialed && !c.started.Load() { // The peer port reads the preamble in small parts.
		first := make([]byte, 1024)
		n, err := c.Conn.Read(first)
		if err != nil {
			return 0, err
		}
		c.unread = first[:n]
		c.noteRequest(c.unread)
	}
	if len(c.unread) > 0 {
		n := copy(b, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	n, err := c.Conn.Read(b)
	if err != nil || !c.isRaft.Load() {
		return n, err
	}
	var scheduled bool
	if c.dialed {
		scheduled, c.inRequest = c.inRequest, false
	} else {
		scheduled = c.noteRequest(b[:n]) || c.incoming.kind == snapshotPiece // A snapshot can also stop halfway.
	}
	if scheduled {
		if err := c.hold(); err != nil {
			return 0, err
		}
	}
	return n, nil
}

var errLost = errors.New("connection reset by the schedule")

// hold waits until the incoming message may arrive.
func (c *scheduledConn) hold() error {
	receiver := c.incoming.to
	r, jitter := receiver.simulation.schedule.ruleFor(c.incoming)
	if r == nil {
		return nil
	}
	receiver.simulation.stats.held.Add(1)
	var termChanged <-chan struct{}
	if r.untilTermChanges {
		termChanged = receiver.simulation.invariants.termChange(receiver)
	}
	delay, err := r.delay, error(nil)
	if left := time.Until(c.deadline); !c.deadline.IsZero() && left < delay {
		delay, err = left, os.ErrDeadlineExceeded
	}
	select {
	case <-time.After(max(delay, 1)):
	case <-termChanged:
		err = nil
	case <-r.ended:
		err = nil
	case <-c.closed:
		return net.ErrClosed
	}
	time.Sleep(jitter)
	if r.breaksConnection {
		return errors.Join(errLost, c.Close())
	}
	return err
}

func (c *scheduledConn) SetDeadline(t time.Time) error {
	if c.isRaft.Load() {
		c.deadline = t
	}
	return c.Conn.SetDeadline(t)
}

func (c *scheduledConn) Close() error {
	c.close()
	return c.Conn.Close()
}
