package quota

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

const (
	// minIdle is how long a connection must be idle to be closed regardless of its client. A new one has no request yet.
	minIdle = 2 * time.Second

	// One in closeShare connections is closed at once, because the choice must sort all of them.
	closeShare = 64

	// parsedSize is how many bytes of memory a received byte can take while the headers of a request are parsed.
	parsedSize = 16

	// freeHeader is how many bytes may arrive before a request without counting. It is enough for a TLS handshake.
	freeHeader = 8 << 10
)

// Connections limits the open connections of a node. If there are too many, it closes those that have been idle for the longest
// time, and then those of the address that has most. It is safe for concurrent use.
type Connections struct {
	limit   int
	memory  *Pool
	log     *slog.Logger
	warning rate.Sometimes
	closed  atomic.Uint64

	mu   sync.Mutex
	open map[*Conn]struct{}
}

// NewConnections returns a limit for a number of connections. Long headers of unfinished requests count in the pool.
func NewConnections(limit int, memory *Pool, log *slog.Logger) *Connections {
	return &Connections{limit: limit, memory: memory, log: log, warning: rate.Sometimes{Interval: time.Minute}, open: map[*Conn]struct{}{}}
}

// Refusals returns how many connections were closed because of the limit.
func (cs *Connections) Refusals() uint64 { return cs.closed.Load() }

// Limit returns a listener whose connections count. Each is a [*Conn].
func (cs *Connections) Limit(l net.Listener) net.Listener { return listener{l, cs} }

type listener struct {
	net.Listener
	all *Connections
}

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	address, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	c := &Conn{Conn: conn, all: l.all, address: address, idle: true, since: time.Now(), header: l.all.memory.Claim(Client{Address: address})}
	excess := l.all.add(c)
	for _, other := range excess {
		_ = other.Close()
	}
	if len(excess) > 0 {
		l.all.closed.Add(uint64(len(excess)))
		l.all.warning.Do(func() {
			l.all.log.Warn("the API has too many connections and closes some: raise the limit of open files (ulimit -n) or the memory",
				"limit", l.all.limit, "client", excess[len(excess)-1].address)
		})
	}
	return c, nil
}

// add counts a connection, and returns those that must be closed.
func (cs *Connections) add(added *Conn) (excess []*Conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open[added] = struct{}{}; len(cs.open) <= cs.limit {
		return nil
	}
	type candidate struct {
		*Conn
		idle time.Duration // 0 if a request is in progress
		age  time.Duration // of that request
		rank int           // how many connections its address has up to this one
	}
	all, now := make([]candidate, 0, len(cs.open)), time.Now()
	for c := range cs.open {
		c.mu.Lock()
		if c.idle {
			all = append(all, candidate{Conn: c, idle: max(now.Sub(c.since), 1)})
		} else {
			all = append(all, candidate{Conn: c, age: now.Sub(c.since)})
		}
		c.mu.Unlock()
	}
	// An address keeps its oldest requests, such as watches, and loses its oldest idle connections first.
	slices.SortFunc(all, func(a, b candidate) int { return cmp.Or(cmp.Compare(a.idle, b.idle), cmp.Compare(b.age, a.age)) })
	counts := map[string]int{}
	for n := range all {
		counts[all[n].address]++
		if all[n].rank = counts[all[n].address]; all[n].idle >= minIdle {
			all[n].rank = len(all) + 1
		}
	}
	slices.SortStableFunc(all, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })
	for _, c := range all[cs.limit-cs.limit/closeShare:] {
		excess = append(excess, c.Conn)
	}
	return excess
}

// Conn is a connection that counts. It is idle until the first call of [Conn.SetIdle].
type Conn struct {
	net.Conn
	all     *Connections
	address string

	mu       sync.Mutex
	idle     bool
	since    time.Time // of the last change of idle
	received int       // bytes, while it is idle
	header   Claim
	closed   bool
}

// SetIdle tells whether the connection waits for a request. It is no longer idle when the headers of a request are complete.
func (c *Conn) SetIdle(idle bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.idle, c.since, c.received = idle, time.Now(), 0
	c.header.Release()
}

// Read implements [net.Conn]. It closes the connection if its client holds too much memory in unfinished headers.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.count(n) != nil {
		_ = c.Close()
		return 0, net.ErrClosed
	}
	return n, err
}

func (c *Conn) count(bytes int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.received += bytes; !c.idle || c.closed || c.received <= freeHeader {
		return nil
	}
	return c.header.Add(bytes * parsedSize)
}

// Close implements [net.Conn].
func (c *Conn) Close() error {
	c.all.mu.Lock()
	delete(c.all.open, c)
	c.all.mu.Unlock()
	c.mu.Lock()
	c.closed = true
	c.header.Release()
	c.mu.Unlock()
	return c.Conn.Close()
}

// CloseWrite closes the sending side. net/http uses it so that a client gets the response to a request that is too large.
func (c *Conn) CloseWrite() error {
	if conn, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return errors.ErrUnsupported
}
