package pool

import (
	"context"
	"net"
	"slices"
	"time"
)

// waiter is a request for which no connection was available.
type waiter struct {
	ctx     context.Context
	need    Need
	dialing bool // false while MaxConns allows no dial

	done  chan struct{} // closed when lease or err is set
	lease Lease
	err   error
}

// Get returns a connection. If none is available, it dials one, and returns that or one that
// becomes available earlier. The error is that of the dial, or the cause with which ctx has ended.
func (p *Pool) Get(ctx context.Context, need Need) (Lease, error) {
	w := &waiter{ctx: ctx, need: need, done: make(chan struct{})}
	p.mu.Lock()
	if !p.serve(w) {
		p.waiters = append(p.waiters, w)
	}
	p.mu.Unlock()

	select {
	case <-w.done:
		return w.lease, w.err
	case <-ctx.Done():
	}

	p.mu.Lock()
	wasWaiting := p.removeWaiter(w)
	p.mu.Unlock()
	if !wasWaiting && w.err == nil {
		w.lease.Release()
	}
	return Lease{}, context.Cause(ctx)
}

// serve gives a waiter an available connection and returns true. Otherwise it starts the waiter's
// dial as soon as MaxConns allows that. The caller must hold p.mu.
func (p *Pool) serve(w *waiter) bool {
	if w.dialing && w.need == Unused {
		return false
	}
	if lease, ok := p.take(w.need); ok {
		w.lease = lease
		close(w.done)
		return true
	}
	hasRoom := p.config.MaxConns <= 0 || p.size < p.config.MaxConns
	if hasRoom && !w.dialing {
		w.dialing = true
		p.size++
		p.dials++
		go p.dial(w)
	}
	return false
}

// serveWaiters must follow each change that can free a connection. The caller must hold p.mu.
func (p *Pool) serveWaiters() { p.waiters = slices.DeleteFunc(p.waiters, p.serve) }

// removeWaiter reports whether a waiter was still waiting. The caller must hold p.mu.
func (p *Pool) removeWaiter(w *waiter) bool {
	n := slices.Index(p.waiters, w)
	if n < 0 {
		return false
	}
	p.waiters = slices.Delete(p.waiters, n, n+1)
	return true
}

// dial opens a connection for a waiter. If that no longer waits, the connection goes to another one;
// see also [Pool.closeIfSpare].
func (p *Pool) dial(w *waiter) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(w.ctx))
	defer cancel()
	defer context.AfterFunc(p.dialing, cancel)()
	conn, err := p.config.Dial(ctx)

	p.mu.Lock()
	defer p.mu.Unlock()
	p.dials--
	e := &entry{conn: conn, idleSince: time.Now()}
	switch {
	case err != nil:
		p.size--
		p.fail(w, err)
	case p.closed:
		p.closeIfUnused(e)
		p.fail(w, net.ErrClosed)
	case p.removeWaiter(w):
		w.lease = p.lease(e)
		close(w.done)
		if conn.Multiplexed() {
			p.available = append(p.available, e)
		}
	case slices.ContainsFunc(p.available, (*entry).canBeShared):
		p.closeIfUnused(e) // Several requests have dialed at the same time, but one connection is enough.
	default:
		p.available = append(p.available, e)
	}
	p.serveWaiters()
	p.closeIfSpare(e)
	p.limitIdle()
}

// closeIfSpare closes an HTTP/1 connection that has never had a response and that nobody waits for,
// unless it is the only one. Servers such as gunicorn give a new connection a thread until its first
// request arrives, so a few spare ones block them. The caller must hold p.mu.
func (p *Pool) closeIfSpare(e *entry) {
	hasOthers := p.size-p.dials > 1
	if !hasOthers || e.responses.Load() > 0 {
		return
	}
	if n := slices.Index(p.available, e); n >= 0 && !e.conn.Multiplexed() {
		p.remove(n)
	}
}

// fail gives a waiter an error, unless it no longer waits. The caller must hold p.mu.
func (p *Pool) fail(w *waiter, err error) {
	if p.removeWaiter(w) {
		w.err = err
		close(w.done)
	}
}

func (e *entry) canBeShared() bool { return e.conn.Multiplexed() && e.leases < e.conn.Capacity() }
