package quota

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
)

// Client is an account in a [Pool] or a [Gate].
type Client struct {
	Address    string
	Credential string // names the token or the certificate; "" without one
}

// Pool limits the bytes that clients hold. A client may hold as much as remains free afterwards. So a single client gets half of
// the pool, the client that holds most is refused first, and nothing is taken away. This is the dynamic threshold of Choudhury and
// Hahne (IEEE/ACM Transactions on Networking, 1998).
//
// A single answer can be larger than that. So a client that holds little else may grow one claim to most of the capacity, unless the
// pool is full without it. A Pool is safe for concurrent use.
type Pool struct {
	Name string // of the limit, for errors and metrics

	capacity func() int
	exempt   int
	refusals atomic.Uint64

	mu      sync.Mutex
	all     account
	clients map[Client]account
}

// account is what a client holds, or all clients together.
type account struct {
	bytes   int
	buffers map[any]holders
}

// holders counts the claims that hold a shared buffer.
type holders struct{ claims, bytes int }

// cost returns by how much the account grows if it holds a buffer once more. A nil buffer is not shared.
func (a *account) cost(buffer any, bytes int) int {
	if buffer != nil && a.buffers[buffer].claims > 0 {
		return 0
	}
	return bytes
}

func (a *account) hold(buffer any, bytes int) {
	bytes = a.cost(buffer, bytes)
	a.bytes += bytes
	if buffer == nil {
		return
	}
	if a.buffers == nil {
		a.buffers = map[any]holders{}
	}
	h := a.buffers[buffer]
	a.buffers[buffer] = holders{h.claims + 1, h.bytes + bytes}
}

func (a *account) release(c *Claim) {
	a.bytes -= c.bytes
	for _, buffer := range c.buffers {
		if h := a.buffers[buffer]; h.claims > 1 {
			a.buffers[buffer] = holders{h.claims - 1, h.bytes}
		} else {
			a.bytes -= h.bytes
			delete(a.buffers, buffer)
		}
	}
}

// NewPool returns a pool with a name. The capacity in bytes may change. The first exempt bytes of each claim do not
// count, so that small claims take no lock.
func NewPool(name string, capacity func() int, exempt int) *Pool {
	return &Pool{Name: name, capacity: capacity, exempt: exempt, clients: map[Client]account{}}
}

// Refusals returns how often the pool has refused a claim.
func (p *Pool) Refusals() uint64 { return p.refusals.Load() }

// Used returns the bytes that all clients hold.
func (p *Pool) Used() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.all.bytes
}

// Claim is what one request or watch holds in a pool. It must not be used concurrently.
type Claim struct {
	pool    *Pool
	client  Client
	exempt  int // bytes that have not counted
	bytes   int // without the shared buffers
	total   int // with them
	buffers []any
}

// Claim returns an empty claim of a client.
func (p *Pool) Claim(c Client) Claim { return Claim{pool: p, client: c} }

// Add adds bytes to the claim. The error is [api.ErrRateLimited] if the client would hold too much, and [fault.ErrOverloaded] if
// other clients have filled the pool. After an error the claim is unchanged.
func (c *Claim) Add(bytes int) error { return c.Share(nil, bytes) }

// Share is like [Claim.Add] for a buffer that other claims may hold too. It counts once in the pool, and once for each client. A
// pointer identifies the buffer. The claim keeps the pointer until it is released.
func (c *Claim) Share(buffer any, bytes int) error {
	p := c.pool
	if c.exempt+bytes <= p.exempt {
		c.exempt += bytes
		return nil
	}
	capacity := p.capacity()
	p.mu.Lock()
	defer p.mu.Unlock()
	client := p.clients[c.client]
	wanted, free := client.bytes+client.cost(buffer, bytes), capacity-p.all.bytes-p.all.cost(buffer, bytes)
	onlyLargeClaim := client.bytes-c.total <= capacity/16 && c.total+bytes <= capacity*7/8 && p.all.bytes-c.total <= capacity
	if wanted > client.bytes && wanted > free && !onlyLargeClaim {
		p.refusals.Add(1)
		return p.refusal(client.bytes, wanted, capacity)
	}
	client.hold(buffer, bytes)
	p.all.hold(buffer, bytes)
	p.clients[c.client] = client
	c.total += bytes
	if buffer == nil {
		c.bytes += bytes
	} else {
		c.buffers = append(c.buffers, buffer)
	}
	return nil
}

func (p *Pool) refusal(held, wanted, capacity int) error {
	size := func(bytes int) string { return humanize.IBytes(uint64(bytes)) }
	if held == 0 && p.all.bytes > capacity {
		return fmt.Errorf("%w: limit %s: other clients hold all %s of this node; retry later or ask another node",
			fault.ErrOverloaded, p.Name, size(capacity))
	}
	return fmt.Errorf("%w: limit %s: this client would hold %s of %s on this node, and must leave as much for others; use less at once",
		api.ErrRateLimited, p.Name, size(wanted), size(capacity))
}

// Release empties the claim. It can be used again.
func (c *Claim) Release() {
	if p := c.pool; c.total > 0 {
		p.mu.Lock()
		defer p.mu.Unlock()
		client := p.clients[c.client]
		client.release(c)
		p.all.release(c)
		if client.bytes > 0 {
			p.clients[c.client] = client
		} else {
			delete(p.clients, c.client)
		}
	}
	*c = Claim{pool: c.pool, client: c.client}
}
