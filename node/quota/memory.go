package quota

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// Client identifies whose usage is counted in a [Memory] or a [ConcurrencyLimit].
type Client struct {
	Address    string
	Credential string // names the token or the certificate; "" without one
}

// Memory is a quota for the bytes that clients reserve. A client must leave at least as much free
// as it has reserved. So one client gets half of the capacity, and the heaviest user is refused
// first. Reservations are never revoked. This is the dynamic threshold of Choudhury and Hahne
// (IEEE/ACM Transactions on Networking, 1998).
//
// A single response can exceed that half. So a client that has reserved little else may grow one
// reservation to most of the capacity, unless the other reservations already exceed the capacity. A
// Memory is safe for concurrent use.
type Memory struct {
	Name string // the limit's name, for errors and metrics

	capacity func() int
	exempt   int
	refusals atomic.Uint64

	mu      sync.Mutex
	all     account
	clients map[Client]account
}

// account tracks the memory reserved by one client, or by all clients together.
type account struct {
	bytes   int
	buffers map[any]sharedBuffer
}

// sharedBuffer counts the reservations of a shared buffer.
type sharedBuffer struct{ reservations, bytes int }

// cost returns how many bytes reserving buffer would add to the account.
// A nil buffer is not shared.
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
	b := a.buffers[buffer]
	a.buffers[buffer] = sharedBuffer{reservations: b.reservations + 1, bytes: b.bytes + bytes}
}

func (a *account) release(r *Reservation) {
	a.bytes -= r.bytes
	for _, buffer := range r.buffers {
		if b := a.buffers[buffer]; b.reservations > 1 {
			a.buffers[buffer] = sharedBuffer{reservations: b.reservations - 1, bytes: b.bytes}
		} else {
			a.bytes -= b.bytes
			delete(a.buffers, buffer)
		}
	}
}

// NewMemory returns a memory quota with a name. The capacity in bytes may change. The first exempt
// bytes of each reservation do not count, so that small reservations take no lock.
func NewMemory(name string, capacity func() int, exempt int) *Memory {
	return &Memory{Name: name, capacity: capacity, exempt: exempt, clients: map[Client]account{}}
}

// Refusals returns how many reservations were refused.
func (m *Memory) Refusals() uint64 { return m.refusals.Load() }

// Used returns the bytes that all clients have reserved.
func (m *Memory) Used() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all.bytes
}

// Reservation is what one request or watch has reserved in a [Memory].
// It must not be used concurrently.
type Reservation struct {
	memory  *Memory
	client  Client
	exempt  int // bytes not charged to the quota
	bytes   int // charged bytes, excluding shared buffers
	total   int // charged bytes, including shared buffers
	buffers []any
}

// NewReservation returns an empty reservation for a client.
func (m *Memory) NewReservation(c Client) Reservation { return Reservation{memory: m, client: c} }

// Add adds bytes to the reservation. The error is [api.ErrRateLimited] if the client would reserve
// too much, and [fault.ErrOverloaded] if other clients have used up the quota. After an error the
// reservation is unchanged.
func (r *Reservation) Add(bytes int) error { return r.AddShared(nil, bytes) }

// AddShared is like [Reservation.Add] for a buffer that other reservations may share. The buffer
// counts once in the total, and once for each client. A pointer identifies the buffer. The
// reservation keeps the pointer until it is released.
func (r *Reservation) AddShared(buffer any, bytes int) error {
	m := r.memory
	if r.exempt+bytes <= m.exempt {
		r.exempt += bytes
		return nil
	}

	capacity := m.capacity()
	m.mu.Lock()
	defer m.mu.Unlock()
	client := m.clients[r.client]
	wanted := client.bytes + client.cost(buffer, bytes)
	free := capacity - m.all.bytes - m.all.cost(buffer, bytes)
	exceedsShare := wanted > client.bytes && wanted > free
	if exceedsShare && !r.mayGrowLarge(client.bytes, bytes, capacity) {
		m.refusals.Add(1)
		return m.refusal(client.bytes, wanted, capacity)
	}

	client.reserve(buffer, bytes)
	m.all.reserve(buffer, bytes)
	m.clients[r.client] = client
	r.total += bytes
	if buffer == nil {
		r.bytes += bytes
	} else {
		r.buffers = append(r.buffers, buffer)
	}
	return nil
}

// mayGrowLarge reports whether the reservation may grow by bytes although its client then exceeds
// its share, because it is the only large reservation of that client. The caller holds the lock of
// the [Memory].
func (r *Reservation) mayGrowLarge(clientBytes, bytes, capacity int) bool {
	maxLarge := capacity * 7 / 8 // for this reservation
	maxOthers := capacity / 16   // for the client's other reservations together
	if r.total+bytes > maxLarge {
		return false
	}
	clientHasLittleElse := clientBytes-r.total <= maxOthers
	otherReservationsFit := r.memory.all.bytes-r.total <= capacity
	return clientHasLittleElse && otherReservationsFit
}

func (m *Memory) refusal(reserved, wanted, capacity int) error {
	size := func(bytes int) string { return humanize.IBytes(uint64(bytes)) }
	if reserved == 0 && m.all.bytes > capacity {
		return fmt.Errorf("%w (limit=%s): other clients are using all of this node's %s memory quota; "+
			"retry later or try another node", fault.ErrOverloaded, m.Name, size(capacity))
	}
	return fmt.Errorf("%w (limit=%s): this client needs %s, which exceeds its share of the node's %s memory quota; "+
		"each client is limited to half of the memory not used by other clients",
		api.ErrRateLimited, m.Name, size(wanted), size(capacity))
}

// Release frees the reserved memory. The reservation can then be reused.
func (r *Reservation) Release() {
	if m := r.memory; r.total > 0 {
		m.mu.Lock()
		defer m.mu.Unlock()
		client := m.clients[r.client]
		client.release(r)
		m.all.release(r)
		if client.bytes > 0 {
			m.clients[r.client] = client
		} else {
			delete(m.clients, r.client)
		}
	}
	*r = Reservation{memory: r.memory, client: r.client}
}
