package simulation

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/consistency"
)

// clients are the writers and readers of one round. They use random nodes.
type clients struct {
	*simulation
	services []string
	history  *consistency.History
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

// startClients starts four writers, one of which retries its writes, and three readers.
func (s *simulation) startClients(services []string) *clients {
	c := &clients{simulation: s, services: services, history: consistency.NewHistory(services, 3)}
	var ctx context.Context
	ctx, c.cancel = context.WithCancel(context.Background())
	for number := range 7 {
		random := newRandom(s.random.Uint64())
		call := c.write
		switch {
		case number >= 4:
			call = c.read
		case number == 0:
			call = c.writeTwice
		}
		c.running.Go(func() {
			for concurrent.Sleep(ctx, randomDuration(random, s.mix.clientPause)) {
				if p := s.randomProcess(random); p != nil {
					call(p, random, number)
				}
			}
		})
	}
	return c
}

// randomProcess returns the process of a random node, or nil if it does not run.
func (s *simulation) randomProcess(random *rand.Rand) *process {
	return oneOf(random, s.members()...).process()
}

// stop stops the clients and waits for their last calls.
func (c *clients) stop() {
	c.cancel()
	c.running.Wait()
}

func toOperation(c consistency.Call) operation.Operation {
	switch c.Kind {
	case consistency.Register:
		i := c.Instance()
		return operation.Register{Instance: i.Normalize()}
	case consistency.Deregister:
		return operation.Deregister{Service: c.Service, ID: c.ID}
	default:
		return operation.ReportHealth{Service: c.Service, ID: c.ID, Report: registry.Report{Status: c.Status}.Normalize()}
	}
}

func (c *clients) write(p *process, random *rand.Rand, number int) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	call, start := c.history.NextWrite(random), c.history.Now()
	_, err := p.write(ctx, fsm.Write{Operations: []operation.Operation{toOperation(call)}})
	c.record(number, start, call, err)
}

func (c *clients) record(number int, start time.Duration, call consistency.Call, err error) (decided bool) {
	if err == nil {
		c.stats.writes.Add(1)
	}
	return c.history.RecordWrite(number, start, call, err)
}

// writeTwice sends a write with an idempotency key until a node responds. Later it sends the write again, which must have no
// effect.
func (c *clients) writeTwice(p *process, random *rand.Rand, number int) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	call, start := c.history.NextWrite(random), c.history.Now()
	write := fsm.Write{Key: strconv.FormatUint(random.Uint64(), 36), Operations: []operation.Operation{toOperation(call)}}
	first, err := c.retry(ctx, p, random, write)
	if !c.record(number, start, call, err) {
		return
	}
	concurrent.Sleep(ctx, randomDuration(random, 5*time.Second)) // Other clients change the instance.
	if second, err := c.retry(ctx, p, random, write); err == nil && second.Index != first.Index {
		c.failf("the write with key %s was applied at index %d, and again at %d", write.Key, first.Index, second.Index)
	}
	c.stats.retried.Add(1)
}

// retry sends a write to one node after the other until it was applied or rejected.
func (c *clients) retry(
	ctx context.Context, p *process, random *rand.Rand, write fsm.Write,
) (outcome fsm.Result, err error) {
	unknown := false
	for {
		if p != nil {
			outcome, err = p.write(ctx, write)
			if err == nil || outcome.Index > 0 {
				return outcome, err
			}
			unknown = unknown || fault.IsUnknown(err)
		}
		if !concurrent.Sleep(ctx, 500*time.Millisecond) {
			if unknown {
				err = fault.Unknown(ctx.Err())
			}
			return outcome, err
		}
		p = c.randomProcess(random)
	}
}

func (c *clients) read(p *process, random *rand.Rand, number int) {
	_ = c.readService(p, number, c.history.NextService(random))
}

// readService makes a linearizable read of a service.
func (c *clients) readService(p *process, number int, service string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	start := c.history.Now()
	state, err := p.read(ctx)
	if err != nil {
		return err
	}
	s, err := state.Service(service)
	if errors.Is(err, registry.ErrServiceNotFound) {
		c.history.RecordRead(number, start, service, nil)
		return nil
	}
	instances := slices.Collect(s.Instances())
	c.history.RecordRead(number, start, service, instances)
	c.versions.Observe("a linearizable read", service, s.Index(), instances)
	return nil
}

// readAll reads all services from each node. All faults must have ended, so an error fails the test.
func (c *clients) readAll() {
	for number, n := range c.members() {
		for _, service := range c.services {
			if err := c.readService(n.process(), 100+number, service); err != nil {
				c.failf("read %s from %s after all faults have ended: %v", service, n.config.Self.Name, err)
			}
		}
	}
}

// writable reports whether a write on each of some nodes succeeds within a time.
func (s *simulation) writable(nodes []*node, timeout time.Duration) bool {
	return !slices.ContainsFunc(nodes, func(n *node) bool { return !n.write(timeout) })
}

// write reports whether a write through a node succeeds within a time.
func (n *node) write(timeout time.Duration) bool {
	p := n.process()
	if p == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, err := p.write(ctx, fsm.Write{Operations: []operation.Operation{toOperation(consistency.Call{
		Service: "probe", ID: n.config.Self.Name, Kind: consistency.Register, Version: time.Now().String(),
	})}})
	return err == nil
}

// watcher follows all services on changing nodes.
type watcher struct {
	*simulation
	random   *rand.Rand
	replica  *consistency.Replica
	position uint64 // the last ID, or 0
}

// watch runs a watcher until ctx ends.
func (s *simulation) watch(ctx context.Context, name string) *consistency.Replica {
	w := &watcher{simulation: s, random: newRandom(s.random.Uint64()), replica: consistency.NewReplica(name, s.versions)}
	s.running.Go(func() {
		for concurrent.Sleep(ctx, 100*time.Millisecond) {
			w.follow(ctx)
		}
	})
	return w.replica
}

// follow watches on a random node for some time.
func (w *watcher) follow(ctx context.Context) {
	p := w.randomProcess(w.random)
	if p == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, randomDuration(w.random, 2*time.Minute))
	defer cancel()
	cursor := watch.New(watch.Selection{All: true})
	if w.position > 0 {
		wait, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		if p.machine.WaitForIndex(wait, w.position) != nil {
			return // The node is behind the watcher.
		}
		cursor = watch.Resume(watch.Selection{All: true}, w.position)
	}
	w.stats.watches.Add(1)
	subscription := p.machine.Catalog().SubscribeAll()
	defer subscription.Close()
	defer w.replica.Interrupt()
	for p.checkKilled(nil) == nil {
		events, _ := cursor.Advance(context.Background(), p.state(), 0) // fails only with a filter
		for _, e := range events {
			if w.random.IntN(200) == 0 {
				return // The connection breaks between two events.
			}
			w.receive(e)
		}
		select {
		case <-subscription.C():
		case <-p.killed:
		case <-ctx.Done():
			return
		}
	}
}

func (w *watcher) receive(e watch.Event) {
	w.stats.events.Add(1)
	event := api.Event{Event: e.Kind, Data: e.Data}
	if e.Last {
		event.ID, w.position = &e.ID, e.ID
	}
	if err := w.replica.Receive(event); err != nil {
		w.failf("%v", err)
	}
}
