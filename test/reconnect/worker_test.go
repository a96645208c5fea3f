package reconnect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registry"
)

const (
	service = "reconnect"

	// With the race detector on a busy machine, a heartbeat can take 4 s, so a short lease would expire.
	ttl = client.DefaultTTL
)

// job is the first value that a worker process receives.
type job struct {
	Nodes          []string
	First, Clients int // numbers of the first client, and of clients
}

// condition is what a worker waits for before it reports its status again.
type condition struct {
	HeartbeatAfter time.Time
	// at least. A follower with an old state can still accept the heartbeat of an instance that was deleted.
	Reregistered int
	Timeout      time.Duration
}

// status describes the clients of one or more workers.
type status struct {
	Waiting       int // clients that do not meet the condition
	Rejected      []string
	LastHeartbeat time.Time   // the latest of all clients
	Reregistered  map[int]int // clients by the number of their repeated registrations
}

func (s *status) add(other status) {
	s.Waiting += other.Waiting
	s.Rejected = append(s.Rejected, other.Rejected...)
	if other.LastHeartbeat.After(s.LastHeartbeat) {
		s.LastHeartbeat = other.LastHeartbeat
	}
	for times, n := range other.Reregistered {
		s.Reregistered[times] += n
	}
}

// runWorker runs clients, each with its own registration and connections. It reports their status when all are
// registered, and then each time a condition is met.
func runWorker(in *json.Decoder, out *json.Encoder) error {
	var j job
	if err := in.Decode(&j); err != nil {
		return err
	}
	registrations, errs := make([]*client.Registration, j.Clients), make([]error, j.Clients)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	var registering sync.WaitGroup
	const parallel = 32 // The test measures how clients return, not how they start.
	for first := range parallel {
		registering.Go(func() {
			for n := first; n < j.Clients; n += parallel {
				registrations[n], errs[n] = register(ctx, j, n)
			}
		})
	}
	registering.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for c := (condition{}); ; {
		if err := out.Encode(await(registrations, c)); err != nil {
			return err
		}
		if err := in.Decode(&c); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func register(ctx context.Context, j job, n int) (*client.Registration, error) {
	c, err := client.New(client.Config{Addrs: j.Nodes})
	if err != nil {
		return nil, err
	}
	i := registry.Instance{Service: service, ID: instanceID(j.First + n), Address: "10.0.0.7", Port: 8080}
	return c.Register(ctx, i, client.WithTTL(ttl))
}

func instanceID(n int) string { return fmt.Sprintf("i%05d", n) }

// await waits until all registrations meet a condition, or until its timeout.
func await(registrations []*client.Registration, c condition) status {
	deadline := time.Now().Add(c.Timeout)
	for ; ; time.Sleep(250 * time.Millisecond) {
		all := status{Reregistered: map[int]int{}}
		for _, r := range registrations {
			s := r.Status()
			if s.State != client.Registered || !s.LastHeartbeat.After(c.HeartbeatAfter) ||
				s.Reregistered < c.Reregistered {
				all.Waiting++
			}
			if s.State == client.Refused {
				all.Rejected = append(all.Rejected, s.Err.Error())
			}
			if s.LastHeartbeat.After(all.LastHeartbeat) {
				all.LastHeartbeat = s.LastHeartbeat
			}
			all.Reregistered[s.Reregistered]++
		}
		if all.Waiting == 0 || time.Now().After(deadline) {
			return all
		}
	}
}
