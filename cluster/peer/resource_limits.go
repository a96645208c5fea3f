package peer

import (
	"container/list"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api/fault"
)

// A Limit bounds what other hosts use of a resource, such as connections or bytes. If the limit is
// exceeded, it ends the oldest use of the host that uses most. So idle and slow senders can't lock
// out other senders. Its methods can be called concurrently.
type Limit struct {
	Refusals atomic.Uint64 // uses that were ended or refused

	capacity int

	mu      sync.Mutex
	used    int // the size of all uses
	kept    int // the size of the uses that keep has protected
	byHost  map[string]int
	endable list.List // of *use, the oldest first
}

// use is the share of a [Limit] that one connection or call takes.
type use struct {
	host    string
	size    int
	end     func()
	element *list.Element // in Limit.endable; nil after keep or release
}

// NewLimit returns a limit with a capacity in the unit of its resource.
func NewLimit(capacity int) *Limit { return &Limit{capacity: capacity, byHost: map[string]int{}} }

// take adds a use of the sender at an address. The function end is called if this use is ended to
// make room, now or when a later use does not fit. It must not block or use the limit, and is not
// called after keep or release.
func (l *Limit) take(address string, size int, end func()) *use {
	host, _, _ := net.SplitHostPort(address)
	u := &use{host: host, size: size, end: end}
	l.mu.Lock()
	defer l.mu.Unlock()
	u.element = l.endable.PushBack(u)
	l.used += size
	l.byHost[host] += size

	for l.used > l.capacity {
		ended := l.endable.Front().Value.(*use)
		for e := ended.element.Next(); e != nil && len(l.byHost) > 1; e = e.Next() {
			if other := e.Value.(*use); l.byHost[other.host] > l.byHost[ended.host] {
				ended = other
			}
		}
		l.remove(ended)
		l.Refusals.Add(1)
		ended.end()
	}
	return u
}

// keep protects a use from being ended. It fails if the use has ended, or if the protected uses
// would exceed a size.
func (l *Limit) keep(u *use, upTo int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if u.element == nil {
		return false
	}
	if l.kept+u.size > upTo {
		l.Refusals.Add(1)
		return false
	}
	l.endable.Remove(u.element)
	u.element = nil
	l.kept += u.size
	return true
}

// release removes a use. It can be called more than once.
func (l *Limit) release(u *use) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remove(u)
}

func (l *Limit) remove(u *use) {
	if u.element != nil {
		l.endable.Remove(u.element)
	} else {
		l.kept -= u.size
	}
	l.used -= u.size
	l.byHost[u.host] -= u.size
	if l.byHost[u.host] == 0 {
		delete(l.byHost, u.host)
	}
	u.element = nil
	u.size = 0
}

// Count counts an accepted connection until the returned one is closed, or until uncount is called.
// Until then, the limit may close the connection to make room.
func (l *Limit) Count(conn net.Conn) (counted net.Conn, uncount func()) {
	u := l.take(conn.RemoteAddr().String(), 1, func() { _ = conn.Close() })
	uncount = sync.OnceFunc(func() { l.release(u) })
	return countedConn{Conn: conn, uncount: uncount}, uncount
}

// limitCall counts a call in [Port.CallMemory] until finish is called.
// The function receive reads the request.
//
// If memory runs short, the call of a member can be refused only while its request is incomplete.
// The call of any other process can be ended until its response is sent, by closing the connection.
// Responding with a refusal would not free the memory of such a call if the caller does not read.
func (p *Port) limitCall(
	w http.ResponseWriter, r *http.Request, isMember bool,
) (receive func() ([]byte, error), finish func()) {
	conn := r.Context().Value(connKey{}).(*replayConn)
	control := http.NewResponseController(w)

	size := maxRequest
	if r.ContentLength >= 0 {
		size = int(min(r.ContentLength, maxRequest))
	}
	keepUpTo := p.CallMemory.capacity
	if size > smallRequest {
		keepUpTo /= 2
	}

	deadline := time.Now().Add(requestTimeout)
	if size > 0 {
		_ = control.SetReadDeadline(deadline) // HTTP/2 supports deadlines.
	}
	end := func() { _ = conn.Close() }
	if isMember {
		conn.uncount()
		end = func() { _ = control.SetReadDeadline(time.Unix(1, 0)) }
	}
	memory := p.CallMemory.take(r.RemoteAddr, size+callOverhead, end)

	receive = func() ([]byte, error) {
		request, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequest))
		switch {
		case err != nil && !time.Now().Before(deadline):
			p.SlowCalls.Add(1)
			return nil, fmt.Errorf(
				"%w (limit=peer_call_time): the receiving node timed out after %s while reading the RPC request",
				fault.ErrOverloaded, requestTimeout)
		case isMember && !p.CallMemory.keep(memory, keepUpTo):
			return nil, fmt.Errorf(
				"%w (limit=peer_call_memory): the %d MiB memory budget for peer RPCs is exhausted on node %s",
				fault.ErrOverloaded, p.CallMemory.capacity>>20, p.self.Addr)
		}
		return request, err
	}
	finish = func() {
		defer p.CallMemory.release(memory)
		if !isMember {
			// Flush blocks if the caller does not read, and the call must be counted until Flush
			// returns.
			_ = control.Flush()
		}
	}
	return receive, finish
}
