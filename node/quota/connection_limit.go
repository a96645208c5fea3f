package quota

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

const (
	// minIdle is how long a connection must be idle to be closed first, however few connections its
	// address has. A shorter time would also close new connections, which are idle until their
	// first request.
	minIdle = 2 * time.Second

	// When there are too many connections, one in closeOneIn is closed. They are closed in batches,
	// because each choice has to sort all connections.
	closeOneIn = 64
)

// Connections limits the open connections of a node. If there are too many, it closes the
// connections that have been idle for the longest time, and then connections of the address that
// has the most. It also lets connections wait for the CPUs in a [queue]. It is safe for concurrent
// use.
type Connections struct {
	limit   int
	memory  *Memory
	log     *slog.Logger
	warning rate.Sometimes
	closed  atomic.Uint64

	node, handshakes *queue
	lateHandshakes   atomic.Uint64
	busiest          atomic.Pointer[address] // the address that had the most connections when it last opened one

	mu        sync.Mutex
	open      map[*Conn]struct{}
	addresses map[string]*address
	crowd     crowd
}

// address is the source of one or more connections.
type address struct {
	ip string
	*queue
	handshakes *queue
}

// NewConnections returns a limit for a number of connections.
// Long headers count in the memory quota until [Conn.Admitted].
func NewConnections(limit int, memory *Memory, log *slog.Logger) *Connections {
	return &Connections{
		limit:      limit,
		memory:     memory,
		log:        log,
		warning:    rate.Sometimes{Interval: time.Minute},
		node:       newQueue(nodeSlots * runtime.GOMAXPROCS(0)),
		handshakes: newQueue(max(runtime.GOMAXPROCS(0)/2, 1)),
		open:       map[*Conn]struct{}{},
		addresses:  map[string]*address{},
	}
}

// Refusals returns how many connections were closed because of the limit.
func (cs *Connections) Refusals() uint64 { return cs.closed.Load() }

// LateHandshakes returns how many TLS handshakes were refused because they had waited too long
// behind others.
func (cs *Connections) LateHandshakes() uint64 { return cs.lateHandshakes.Load() }

// Limit returns a listener whose connections count against the limit. Each is a [*Conn].
func (cs *Connections) Limit(l net.Listener) net.Listener { return listener{Listener: l, all: cs} }

type listener struct {
	net.Listener
	all *Connections
}

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	ip, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	c := &Conn{
		Conn:   conn,
		all:    l.all,
		idle:   true,
		since:  time.Now(),
		header: l.all.memory.NewReservation(Client{Address: ip}),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())

	excess, beginsCrowd := l.all.add(c, ip)
	if beginsCrowd {
		l.all.log.Info("many clients are connecting; allowing extra time for their heartbeats")
	}
	for _, other := range excess {
		_ = other.Close()
	}
	if len(excess) > 0 {
		l.all.closed.Add(uint64(len(excess)))
		l.all.warning.Do(func() {
			l.all.log.Warn("too many API connections, closing excess connections",
				"limit", l.all.limit, "client", excess[len(excess)-1].address.ip,
				"hint", "raise the open file limit (ulimit -n) or give the node more memory")
		})
	}
	return c, nil
}

// add counts a connection, and returns the connections that must be closed.
func (cs *Connections) add(c *Conn, ip string) (excess []*Conn, beginsCrowd bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.addresses[ip] == nil {
		cs.addresses[ip] = &address{ip: ip, queue: newQueue(runtime.GOMAXPROCS(0)), handshakes: newQueue(1)}
	}
	c.address = cs.addresses[ip]
	count := c.address.connections.Add(1)
	if busiest := cs.busiest.Load(); busiest == nil || count > busiest.connections.Load() {
		cs.busiest.Store(c.address)
	}

	cs.node.connections.Add(1)
	cs.open[c] = struct{}{}
	beginsCrowd = cs.crowd.count(len(cs.open))
	if len(cs.open) > cs.limit {
		excess = cs.chooseExcess()
	}
	return excess, beginsCrowd
}

func (cs *Connections) remove(c *Conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if _, open := cs.open[c]; open && c.address.connections.Add(-1) == 0 {
		delete(cs.addresses, c.address.ip)
	}
	delete(cs.open, c)
	cs.node.connections.Store(int64(len(cs.open)))
}

// chooseExcess returns the connections to close. The caller holds the lock.
func (cs *Connections) chooseExcess() (excess []*Conn) {
	type candidate struct {
		*Conn
		idle time.Duration // 0 if a request is in progress
		age  time.Duration // of that request
		rank int           // its position among the connections of its address; the highest ranks are closed
	}
	all := make([]candidate, 0, len(cs.open))
	now := time.Now()
	for c := range cs.open {
		c.mu.Lock()
		if c.idle {
			all = append(all, candidate{Conn: c, idle: max(now.Sub(c.since), 1)})
		} else {
			all = append(all, candidate{Conn: c, age: now.Sub(c.since)})
		}
		c.mu.Unlock()
	}

	// An address keeps its oldest requests, such as watches, and loses its oldest idle connections
	// first.
	slices.SortFunc(all, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.idle, b.idle), cmp.Compare(b.age, a.age))
	})
	counts := map[*address]int{}
	for n := range all {
		counts[all[n].address]++
		all[n].rank = counts[all[n].address]
		if all[n].idle >= minIdle {
			all[n].rank = len(all) + 1
		}
	}
	slices.SortStableFunc(all, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })

	keep := cs.limit - cs.limit/closeOneIn
	for _, c := range all[keep:] {
		excess = append(excess, c.Conn)
	}
	return excess
}

// Conn is a connection that counts against the limit.
// It is idle until the first call of [Conn.SetIdle].
type Conn struct {
	net.Conn
	all     *Connections
	address *address
	ctx     context.Context
	cancel  context.CancelFunc

	used        atomic.Bool  // SetIdle was called
	inHandshake atomic.Bool  // see [Conn.BeforeHandshake]
	queued      atomic.Int64 // the [time.Duration] that reads have waited before the first request

	mu       sync.Mutex
	idle     bool
	since    time.Time     // of the last change of idle
	pause    time.Duration // see [Conn.Pause]
	received int           // bytes since the last call of SetIdle
	header   Reservation
}

// Context returns a context that ends when the connection is closed. The front end must use it for
// the requests of the connection. A closed connection no longer counts, so a request that continued
// would escape the limit.
func (c *Conn) Context() context.Context { return c.ctx }

// SetIdle tells whether the connection waits for a request.
// It is no longer idle when the headers of a request are complete.
func (c *Conn) SetIdle(idle bool) {
	wasUsed := c.used.Swap(true)
	c.mu.Lock()
	if wasUsed && !idle {
		c.pause = time.Since(c.since)
	}
	// A pipelined request was already in a buffer.
	// No Read was needed for it, so it has not waited in the queues yet.
	pipelined := !idle && c.received == 0
	c.idle = idle
	c.since = time.Now()
	c.received = 0
	if idle {
		c.header.Release()
	}
	c.mu.Unlock()
	if pipelined {
		c.wait(0)
	}
}

// Pause returns how long the connection was idle before its current request, or 0 for its first one.
func (c *Conn) Pause() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pause
}

// Read implements [net.Conn]. It closes the connection if its client has reserved too much memory
// for headers.
func (c *Conn) Read(b []byte) (int, error) {
	c.endHandshake()
	n, err := c.Conn.Read(b)
	switch {
	case n == 0:
	case c.used.Load():
		c.wait(someConnections)
	default:
		began := time.Now()
		c.wait(fewConnections)
		c.queued.Add(int64(time.Since(began)))
	}
	if c.count(n) != nil {
		_ = c.Close()
		return 0, net.ErrClosed
	}
	return n, err
}

// Write implements [net.Conn].
func (c *Conn) Write(b []byte) (int, error) {
	c.endHandshake()
	return c.Conn.Write(b)
}

// Close implements [net.Conn].
func (c *Conn) Close() error {
	c.all.remove(c)
	c.cancel()
	c.endHandshake()
	c.mu.Lock()
	c.header.Release()
	c.mu.Unlock()
	return c.Conn.Close()
}

// CloseWrite closes the sending side. net/http uses it so that a client gets the response to a
// request that is too large.
func (c *Conn) CloseWrite() error {
	if conn, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return errors.ErrUnsupported
}
