package simulation

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/consistency"
	"github.com/musterhq/muster/test/workload"
)

// startClients starts four writers, one of which retries its writes, and three readers. They use random nodes.
func (s *simulation) startClients(round *workload.Round) {
	read := func(c workload.Client, p *process) { c.Read(p.discover) }
	for _, call := range []func(workload.Client, *process){
		s.writeTwice, s.writeOnce, s.writeOnce, s.writeOnce, read, read, read,
	} {
		round.Start(s.random.Uint64(), 0, s.mix.clientPause, func(c workload.Client) {
			if p := s.randomProcess(c.Random); p != nil {
				call(c, p)
			}
		})
	}
}

// randomProcess returns the process of a random node, or nil if it does not run.
func (s *simulation) randomProcess(random *rand.Rand) *process {
	return oneOf(random, s.members()...).process()
}

func toOperation(c consistency.Call) operation.Operation {
	switch c.Kind {
	case consistency.Register:
		i := c.Instance()
		return operation.Register{Instance: i.Normalize()}
	case consistency.Deregister:
		return operation.Deregister{Service: c.Service, ID: c.ID}
	default:
		return operation.ReportHealth{
			Service: c.Service, ID: c.ID, Report: registry.Report{Status: c.Status}.Normalize(),
		}
	}
}

func (s *simulation) writeOnce(c workload.Client, p *process) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	c.Write(func(call consistency.Call) error {
		_, err := p.write(ctx, fsm.Write{Operations: []operation.Operation{toOperation(call)}})
		s.countWrite(err)
		return err
	})
}

func (s *simulation) countWrite(err error) {
	if err == nil {
		s.stats.writes.Add(1)
	}
}

// writeTwice sends a write with an idempotency key until a node responds.
// Later it sends the write again, which must have no effect.
func (s *simulation) writeTwice(c workload.Client, p *process) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var write fsm.Write
	var first fsm.Result
	decided := c.Write(func(call consistency.Call) (err error) {
		write = fsm.Write{
			Key: strconv.FormatUint(c.Random.Uint64(), 36), Operations: []operation.Operation{toOperation(call)},
		}
		first, err = s.retry(ctx, p, c.Random, write)
		s.countWrite(err)
		return err
	})
	if !decided {
		return
	}
	concurrent.Sleep(ctx, randomDuration(c.Random, 5*time.Second)) // Other clients change the instance.
	if second, err := s.retry(ctx, p, c.Random, write); err == nil && second.Index != first.Index {
		s.failf("the write with key %s was applied at index %d, and again at %d", write.Key, first.Index, second.Index)
	}
	s.stats.retried.Add(1)
}

// retry sends a write to one node after the other until it was applied or rejected.
func (s *simulation) retry(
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
		p = s.randomProcess(random)
	}
}

// discover makes a linearizable read of a service.
func (p *process) discover(service string) (api.DiscoverResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	state, err := p.read(ctx)
	if err != nil {
		return api.DiscoverResponse{}, err
	}
	s, err := state.Service(service)
	if err != nil {
		return api.DiscoverResponse{}, err
	}
	return api.DiscoverResponse{Index: s.Index(), Instances: slices.Collect(s.Instances())}, nil
}

// writable reports whether a write on each of some nodes succeeds within a time.
func (s *simulation) writable(nodes []*node, timeout time.Duration) bool {
	return !slices.ContainsFunc(nodes, func(n *node) bool { return !n.write(timeout) })
}

// takesLargeWrites is like writable, for writes that do not fit into one packet.
func (s *simulation) takesLargeWrites(nodes []*node) bool {
	text := strings.Repeat("x", 900)
	large := registry.Instance{
		Service: "probe", ID: "large", Address: "10.0.0.8", Port: 9090,
		Metadata: map[string]string{"a": text, "b": text},
	}
	register := operation.Register{Instance: large.Normalize()}
	return !slices.ContainsFunc(nodes, func(n *node) bool { return !n.apply(register, 2*time.Second) })
}

// write reports whether a write through a node succeeds within a time.
func (n *node) write(timeout time.Duration) bool {
	return n.apply(toOperation(consistency.Call{
		Service: "probe", ID: n.config.Self.Name, Kind: consistency.Register, Version: time.Now().String(),
	}), timeout)
}

func (n *node) apply(op operation.Operation, timeout time.Duration) bool {
	p := n.process()
	if p == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, err := p.write(ctx, fsm.Write{Operations: []operation.Operation{op}})
	return err == nil
}

// watcher follows all services on changing nodes.
type watcher struct {
	*simulation
	random   *rand.Rand
	position uint64 // the last ID, or 0
}

// follow watches on a random node for some time.
func (w *watcher) follow(ctx context.Context, replica *consistency.Replica) {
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
	defer replica.Interrupt()
	for p.checkKilled(nil) == nil {
		events, _ := cursor.Advance(context.Background(), p.state(), 0) // fails only with a filter
		for _, e := range events {
			if w.random.IntN(200) == 0 {
				return // The connection breaks between two events.
			}
			w.receive(replica, e)
		}
		select {
		case <-subscription.C():
		case <-p.killed:
		case <-ctx.Done():
			return
		}
	}
}

func (w *watcher) receive(replica *consistency.Replica, e watch.Event) {
	w.stats.events.Add(1)
	event := api.Event{Event: e.Kind, Data: e.Data}
	if e.Last {
		event.ID, w.position = &e.ID, e.ID
	}
	if err := replica.Receive(event); err != nil {
		w.failf("%v", err)
	}
}
