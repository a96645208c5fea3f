package pool

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Config configures a [Pool].
type Config struct {
	// Dial opens a connection. Its context has the values of the request that needs it, but ends
	// only when the pool is closed. Otherwise a caller whose timeout is shorter than a handshake
	// would never get a connection.
	Dial func(context.Context) (Conn, error)

	MaxConns    int           // including those that are being dialed; 0 for no limit
	MaxIdle     int           // connections without a request
	IdleTimeout time.Duration // after which those are closed; 0 for never
}

// Need says which HTTP/1 connections a request can use. A multiplexed connection satisfies each
// need, because HTTP/2 announces a close.
type Need int

const (
	// Any accepts every connection that is not known to be closed.
	Any Need = iota

	// Recent accepts only a connection that was idle for at most [RecentFor].
	Recent

	// Unused accepts only a new HTTP/1 connection.
	Unused
)

// RecentFor is an idle time after which no common server closes a connection. gunicorn does so
// after 2 s, and Node.js, uvicorn and Apache after 5 s. A request that is sent then is lost.
const RecentFor = time.Second

// Pool holds connections to one address. Its methods are safe for concurrent use.
type Pool struct {
	config      Config
	dialing     context.Context // ends with Close
	cancelDials context.CancelFunc

	mu        sync.Mutex
	available []*entry    // idle and multiplexed connections; the last is used first
	size      int         // all connections, also those that are in use or being dialed
	dials     int         // connections that are being dialed
	waiters   []*waiter   // the first has waited longest
	idleTimer *time.Timer // nil unless it runs
	closed    bool
}

// entry is a connection with what the pool knows about it.
type entry struct {
	conn      Conn
	responses atomic.Int64

	// Guarded by Pool.mu.
	leases    int
	idleSince time.Time // valid while there is no lease
	retired   bool      // whether it is closed with its last lease
}

// New returns an empty pool. The caller must close it.
func New(config Config) *Pool {
	dialing, cancelDials := context.WithCancel(context.Background())
	return &Pool{config: config, dialing: dialing, cancelDials: cancelDials}
}

// TryGet returns a connection if one is available now.
func (p *Pool) TryGet(need Need) (Lease, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.take(need)
}

// take leases an available connection, and closes the unusable ones that it meets.
// The caller must hold p.mu.
func (p *Pool) take(need Need) (Lease, bool) {
	for n, e := range slices.Backward(p.available) {
		if !e.satisfies(need) {
			// The others are even older. A new connection replaces this one, so that rare requests
			// do not pile up idle connections.
			p.remove(n)
			break
		}
		if e.leases < e.conn.Capacity() {
			if !e.conn.Multiplexed() {
				p.available = slices.Delete(p.available, n, n+1)
			}
			lease := p.lease(e)
			lease.Reused = true
			lease.WasIdle = !e.isRecent()
			return lease, true
		}
		if e.leases == 0 {
			p.remove(n)
		}
	}
	return Lease{}, false
}

func (e *entry) satisfies(need Need) bool {
	if need == Any || e.conn.Multiplexed() {
		return true
	}
	return need == Recent && e.isRecent()
}

func (e *entry) isRecent() bool { return time.Since(e.idleSince) <= RecentFor }

// lease counts a request on a connection. The caller must hold p.mu.
func (p *Pool) lease(e *entry) Lease {
	e.leases++
	return Lease{pool: p, entry: e, responses: e.responses.Load()}
}

func (p *Pool) release(e *entry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e.leases--
	e.idleSince = time.Now()
	switch {
	case e.retired || p.closed:
		p.closeIfUnused(e)
	case !e.conn.Multiplexed():
		p.available = append(p.available, e)
	}
	p.serveWaiters()
	p.closeIfSpare(e)
	p.limitIdle()
}

func (p *Pool) retire(e *entry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e.retired = true
	if n := slices.Index(p.available, e); n >= 0 {
		p.remove(n)
	}
}

// remove retires the available connection at an index. The caller must hold p.mu.
func (p *Pool) remove(n int) {
	e := p.available[n]
	p.available = slices.Delete(p.available, n, n+1)
	e.retired = true
	p.closeIfUnused(e)
}

// closeIfUnused closes a connection that is not available. The caller must hold p.mu.
func (p *Pool) closeIfUnused(e *entry) {
	if e.leases == 0 {
		p.size--
		go func() { _ = e.conn.Close() }() // With TLS, Close writes and can block.
	}
}

// limitIdle applies MaxIdle and IdleTimeout. The caller must hold p.mu.
func (p *Pool) limitIdle() {
	if len(p.available) > p.config.MaxIdle && p.available[0].leases == 0 {
		p.remove(0)
	}
	needsTimer := p.config.IdleTimeout > 0 && len(p.available) > 0
	if needsTimer && p.idleTimer == nil {
		p.idleTimer = time.AfterFunc(p.config.IdleTimeout, p.closeExpired)
	}
}

// closeExpired closes the connections that have reached IdleTimeout, and sets the timer for the
// next one.
func (p *Pool) closeExpired() {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := p.config.IdleTimeout
	for n, e := range slices.Backward(p.available) {
		if e.leases > 0 {
			continue
		}
		if left := p.config.IdleTimeout - time.Since(e.idleSince); left > 0 {
			next = min(next, left)
		} else {
			p.remove(n)
		}
	}
	if len(p.available) == 0 {
		p.idleTimer = nil
		return
	}
	p.idleTimer.Reset(next)
}

// CloseIdle closes the connections that carry no request.
func (p *Pool) CloseIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for n, e := range slices.Backward(p.available) {
		if e.leases == 0 {
			p.remove(n)
		}
	}
}

// Close closes the idle connections now, and the others when they are released. It cancels all
// dials, also later ones.
func (p *Pool) Close() {
	p.cancelDials()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for n := range slices.Backward(p.available) {
		p.remove(n)
	}
	if p.idleTimer != nil {
		p.idleTimer.Stop()
	}
}
