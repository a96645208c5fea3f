package quota

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
)

// Client is an account in a [Memory] or a [ConcurrencyLimit].
type Client struct {
	Address    string
	Credential string // names the token or the certificate; "" without one
}

// Memory limits the bytes that clients hold. A client may hold as much as remains free afterwards. So a single client gets half of
// the pool, the client that holds most is refused first, and nothing is taken away. This is the dynamic threshold of Choudhury and
// Hahne (IEEE/ACM Transactions on Networking, 1998).
//
// A single answer can be larger than that. So a client that holds little else may grow one claim to most of the capacity, unless the
// pool is full without it. A Pool is safe for concurrent use.
type Memory struct {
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
	buffers map[any]sharedBuffer
}

// sharedBuffer counts the claims that hold a shared buffer.
type sharedBuffer struct{ reservations, bytes int }

// cost returns by how much the account grows if it holds a buffer once more. A nil buffer is not shared.
func (a *account) cost(buffer any, bytes int) int {
	if buffer != nil && a.buffers[buffer].reservations > 0 {
		return 0
	}
	return bytes
}

func (a *account) reserve(buffer any, bytes int) {
	bytes = a.cost(buffer, bytes)
	a.bytes += bytes
	if buffer == nil {
		return
	}
	if a.buffers == nil {
		a.buffers = map[any]sharedBuffer{}
	}
	h := a.buffers[buffer]
	a.buffers[buffer] = sharedBuffer{h.reservations + 1, h.bytes + bytes}
}

func (a *account) release(c *Reservation) {
	a.bytes -= c.bytes
	for _, buffer := range c.buffers {
		if h := a.buffers[buffer]; h.reservations > 1 {
			a.buffers[buffer] = sharedBuffer{h.reservations - 1, h.bytes}
		} else {
			a.bytes -= h.bytes
			delete(a.buffers, buffer)
		}
	}
}

// NewMemory returns a pool with a name. The capacity in bytes may change. The first exempt bytes of each claim do not
// count, so that small claims take no lock.
func NewMemory(name string, capacity func() int, exempt int) *Memory {
	return &Memory{Name: name, capacity: capacity, exempt: exempt, clients: map[Client]account{}}
}

// Refusals returns how often the pool has refused a claim.
func (m *Memory) Refusals() uint64 { return m.refusals.Load() }

// Used returns the bytes that all clients hold.
func (m *Memory) Used() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all.bytes
}

// Reservation is what one request or watch holds in a pool. It must not be used concurrently.
type Reservation struct {
	memory  *Memory
	client  Client
	exempt  int // bytes that have not counted
	bytes   int // without the shared buffers
	total   int // with them
	buffers []any
}

// NewReservation returns an empty claim of a client.
func (m *Memory) NewReservation(c Client) Reservation { return Reservation{memory: m, client: c} }

// Add adds bytes to the claim. The error is [api.ErrRateLimited] if the client would hold too much, and [fault.ErrOverloaded] if
// other clients have filled the pool. After an error the claim is unchanged.
func (c *Reservation) Add(bytes int) error { return c.AddShared(nil, bytes) }

// AddShared is like [NewReservation.Add] for a buffer that other claims may hold too. It counts once in the pool, and once for each client. A
// pointer identifies the buffer. The claim keeps the pointer until it is released.
func (c *Reservation) AddShared(buffer any, bytes int) error {
	m := c.memory
	if c.exempt+bytes <= m.exempt {
		c.exempt += bytes
		return nil
	}
	capacity := m.capacity()
	m.mu.Lock()
	defer m.mu.Unlock()
	client := m.clients[c.client]
	wanted, free := client.bytes+client.cost(buffer, bytes), capacity-m.all.bytes-m.all.cost(buffer, bytes)
	onlyLargeReservation := client.bytes-c.total <= capacity/16 && c.total+bytes <= capacity*7/8 && m.all.bytes-c.total <= capacity
	if wanted > client.bytes && wanted > free && !onlyLargeReservation {
		m.refusals.Add(1)
		return m.refusal(client.bytes, wanted, capacity)
	}
	client.reserve(buffer, bytes)
	m.all.reserve(buffer, bytes)
	m.clients[c.client] = client
	c.total += bytes
	if buffer == nil {
		c.bytes += bytes
	} else {
		c.buffers = append(c.buffers, buffer)
	}
	return nil
}

func (m *Memory) refusal(reserved, wanted, capacity int) error {
	size := func(bytes int) string { return humanize.IBytes(uint64(bytes)) }
	if reserved == 0 && m.all.bytes > capacity {
		return fmt.Errorf("%w: limit %s: other clients hold all %s of this node; retry later or ask another node",
			fault.ErrOverloaded, m.Name, size(capacity))
	}
	return fmt.Errorf("%w: limit %s: this client would hold %s of %s on this node, and must leave as much for others; use less at once",
		api.ErrRateLimited, m.Name, size(wanted), size(capacity))
}

// Release empties the claim. It can be used again.
func (c *Reservation) Release() {
	if m := c.memory; c.total > 0 {
		m.mu.Lock()
		defer m.mu.Unlock()
		client := m.clients[c.client]
		client.release(c)
		m.all.release(c)
		if client.bytes > 0 {
			m.clients[c.client] = client
		} else {
			delete(m.clients, c.client)
		}
	}
	*c = Reservation{memory: c.memory, client: c.client}
}
