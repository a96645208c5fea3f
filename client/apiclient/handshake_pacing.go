package apiclient

import (
	"context"
	"net/http"
	"sync"
	"time"
)

// maxHandshakePause limits the pause after a slow handshake.
const maxHandshakePause = 10 * time.Second

// handshakePacer gives a client one TLS handshake at a time, including its TCP connect.
// It is safe for concurrent use.
//
// When thousands of clients start together, all handshakes and first responses are slow. If each
// client then hedged, the nodes would get three times the handshakes, and finish few in time. So a
// request that needs a further connection waits for the running handshake, and for a pause after a
// slow one. By then its call usually has a response from the first node.
//
// A node that is frozen or gone looks the same. So a request waits for at most half of its time.
// And one read of a new client does not wait at all, because the application has no cached data.
type handshakePacer struct {
	mu         sync.Mutex
	busy       int           // handshakes and pauses
	free       chan struct{} // is closed when busy becomes 0
	hasSkipped bool          // a read has not waited, or a handshake has succeeded
}

// wait returns when a request may dial, or with the cause of its end.
func (p *handshakePacer) wait(r *http.Request) error {
	free, mustWait := p.mustWait(r.Method == http.MethodGet)
	if !mustWait {
		return nil
	}
	var halfTime <-chan time.Time
	if deadline, ok := r.Context().Deadline(); ok {
		halfTime = time.After(time.Until(deadline) / 2)
	}
	select {
	case <-free:
	case <-halfTime:
	case <-r.Context().Done():
	}
	return context.Cause(r.Context())
}

func (p *handshakePacer) mustWait(isRead bool) (free <-chan struct{}, _ bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.busy == 0 {
		return nil, false
	}
	if isRead && !p.hasSkipped {
		p.hasSkipped = true
		return nil, false
	}
	return p.free, true
}

// begin counts a handshake until the returned function gets its result.
func (p *handshakePacer) begin() (end func(error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.busy == 0 {
		p.free = make(chan struct{})
	}
	p.busy++

	start := time.Now()
	return func(err error) {
		if err == nil {
			p.mu.Lock()
			p.hasSkipped = true
			p.mu.Unlock()
		}
		if took := time.Since(start); err == nil && took > overloadLatency {
			time.AfterFunc(min(2*took, maxHandshakePause), p.release)
		} else {
			p.release()
		}
	}
}

func (p *handshakePacer) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy--
	if p.busy == 0 {
		close(p.free)
	}
}
