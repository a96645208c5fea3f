package mesh

import (
	"sync"
	"time"

	"github.com/musterhq/muster/lb"
)

// maxDrainTime limits how long the acknowledgement of a removal waits for running requests. It is
// long enough for a busy server to read a request that was sent before the removal. A slow response
// must not delay the drain of the instance for longer.
const maxDrainTime = 5 * time.Second

// remove closes the idle connections now, and the others when the last try has ended.
//
// If there is a cache, it acknowledges the removal only when no try waits for a response. Otherwise
// a server that shuts down after its drain could close a connection that looks idle, although a
// request is in flight.
func (p *pool) remove(cache lb.Cache, service string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.removed = true
	if p.waiting > 0 && cache != nil {
		p.acknowledge = sync.OnceFunc(cache.DelayAcknowledgement(service))
		time.AfterFunc(maxDrainTime, p.acknowledge)
	}
	if p.tries > 0 {
		p.transport.CloseIdleConnections()
	} else {
		p.close()
	}
}

// responded records that a try has got a response or failed.
func (p *pool) responded() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting--
	if p.waiting == 0 && p.acknowledge != nil {
		p.acknowledge()
	}
}

// release ends a try. If the instance was removed, the last try closes the connections.
func (p *pool) release() {
	p.mu.Lock()
	p.tries--
	last := p.tries == 0 && p.removed
	p.mu.Unlock()
	if last {
		p.close()
	}
}
