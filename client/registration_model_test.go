package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// modelStep is a call of one of two processes that register the same instance, a fault, or a pause.
type modelStep struct {
	Action  string
	Process int
	Size    int // of a timeout, a pause or a fault
}

var modelActions = []string{
	"register", "register", "background", "refused", "report", "report", "close", "drain", "close old", "crash",
	"lose requests", "lose responses", "lose responses", "hang responses", "outage", "expire", "forget", "overwrite",
	"pause", "pause", "long pause",
}

// modelProcess is a client, and the calls that it has made since its last Close or Drain.
type modelProcess struct {
	client *Client
	calls  []*modelRegister
	report string        // output of the last one
	closed *Registration // the last that was closed
}

// modelRegister is a call of Register. Each has another port.
type modelRegister struct {
	port   int
	result atomic.Pointer[Registration] // nil unless it has succeeded
}

// wanted returns the last call of Register that has succeeded so far, or nil.
func (p *modelProcess) wanted() (r *Registration, port int) {
	for _, call := range p.calls {
		if result := call.result.Load(); result != nil {
			r, port = result, call.port
		}
	}
	return r, port
}

type registrationModel struct {
	*faultyNetwork
	processes [2]*modelProcess
	crashed   map[string]bool // by registration ID
	running   sync.WaitGroup

	lostRequests, lostResponses, hungResponses atomic.Int64 // how many of the next ones
}

func newRegistrationModel(f *faultyNetwork) *registrationModel {
	m := &registrationModel{faultyNetwork: f, crashed: map[string]bool{}}
	m.processes = [2]*modelProcess{{client: f.client(f.t)}, {client: f.client(f.t)}}
	f.onRequest = func(*http.Request, string) error {
		if m.lostRequests.Add(-1) >= 0 {
			return io.EOF
		}
		return nil
	}
	f.onApplied = func(r *http.Request, _ string) error {
		if m.lostResponses.Add(-1) >= 0 {
			return io.EOF
		}
		if m.hungResponses.Add(-1) >= 0 {
			return hang(r.Context())
		}
		return nil
	}
	return m
}

// call makes a call of a process. Later steps do not wait for it.
func (m *registrationModel) call(number int, s modelStep) {
	start := func(call func(context.Context)) {
		m.running.Go(func() {
			ctx, cancel := context.WithTimeout(m.t.Context(), time.Duration(s.Size*s.Size)*100*time.Millisecond)
			defer cancel()
			call(ctx)
		})
	}
	p := m.processes[s.Process]
	r, _ := p.wanted()
	switch {
	case s.Action == "register", s.Action == "background", s.Action == "refused":
		call, i := &modelRegister{port: number + 1}, payments("p1")
		i.Port = call.port
		options := []RegisterOption{WithTTL(time.Duration(s.Size) * 3 * time.Second)}
		if s.Action == "background" {
			options = append(options, InBackground())
		}
		if s.Action == "refused" {
			i.Zone = "forbidden"
		}
		p.calls = append(p.calls, call)
		start(func(ctx context.Context) {
			r, _ := p.client.Register(ctx, i, options...)
			call.result.Store(r)
		})
	case s.Action == "close old" && p.closed != nil:
		old := p.closed
		start(func(ctx context.Context) { _ = old.Close(ctx) })
	case r == nil:
	case s.Action == "report":
		p.report = fmt.Sprint(number)
		start(func(ctx context.Context) { _ = r.Report(ctx, registry.Unhealthy, fmt.Sprint(number)) })
	case s.Action == "close":
		m.processes[s.Process] = &modelProcess{client: p.client, closed: r}
		start(func(ctx context.Context) { _ = r.Close(ctx) })
	case s.Action == "drain":
		m.processes[s.Process] = &modelProcess{client: p.client, closed: r}
		start(func(ctx context.Context) { _ = r.Drain(ctx) })
	}
}

func (m *registrationModel) do(number int, s modelStep) {
	defer synctest.Wait()
	stored, _ := m.state().Instance("payments", "p1")
	switch s.Action {
	case "crash":
		c := m.processes[s.Process].client
		_ = c.Close()
		m.crashed[c.registrations.id] = true
		m.processes[s.Process] = &modelProcess{client: m.client(m.t)}
	case "lose requests":
		m.lostRequests.Store(int64(4 * s.Size))
	case "lose responses":
		m.lostResponses.Store(int64(4 * s.Size))
	case "hang responses":
		m.hungResponses.Store(int64(2 * s.Size))
	case "outage":
		m.down(s.Size > 3)
	case "forget":
		m.remove("payments", "p1")
	case "expire":
		if stored != nil {
			name := operation.LeaseName{Service: "payments", ID: "p1", Index: stored.LeaseIndex}
			m.write(operation.ExpireLease{LeaseName: name})
		}
	case "overwrite":
		if stored != nil {
			other := stored.Normalize()
			other.Port = 9999
			m.write(operation.Register{Instance: other})
		}
	case "pause":
		time.Sleep(time.Duration(s.Size) * 150 * time.Millisecond)
	case "long pause":
		time.Sleep(time.Duration(s.Size) * 4 * time.Second)
	default:
		m.call(number, s)
	}
}

// checkWhenCalm ends all faults, and compares the registry with what the processes want. If both want the instance,
// one of them must have it, and the other must know that.
func (m *registrationModel) checkWhenCalm() error {
	m.running.Wait()
	m.down(false)
	m.lostRequests.Store(0)
	m.lostResponses.Store(0)
	m.hungResponses.Store(0)
	time.Sleep(time.Minute)
	index := m.leader.Node.Applied()
	synctest.Sleep(DefaultTTL)
	if m.leader.Node.Applied() != index {
		return errors.New("the writes do not end")
	}

	stored, _ := m.state().Instance("payments", "p1")
	isWanted, isHeld := false, false
	for n, p := range m.processes {
		r, port := p.wanted()
		if r == nil {
			continue
		}
		isWanted = true
		wantState := Superseded
		if stored != nil && stored.RegistrationID == p.client.registrations.id {
			isHeld, wantState = true, Registered
			if stored.Port != port || stored.Expired || (p.report != "" && stored.Reported.Output != p.report) {
				return fmt.Errorf("the registry has %+v, want port %d and report %q", stored, port, p.report)
			}
		}
		if s := r.Status(); s.State != wantState {
			return fmt.Errorf("process %d has %+v, want %s; the registry has %+v", n, s, wantState, stored)
		}
	}
	isLeftover := stored != nil && m.crashed[stored.RegistrationID] && stored.Expired
	if !isHeld && (isWanted || (stored != nil && !isLeftover)) {
		return fmt.Errorf("the registry has %+v; a process wants the instance: %t", stored, isWanted)
	}
	return nil
}

func TestRegistryEndsWithWhatIsWanted(t *testing.T) {
	step := rapid.Custom(func(r *rapid.T) modelStep {
		return modelStep{
			Action:  rapid.SampledFrom(modelActions).Draw(r, "action"),
			Process: rapid.SampledFrom([]int{0, 0, 1}).Draw(r, "process"),
			Size:    rapid.IntRange(1, 5).Draw(r, "size"),
		}
	})
	rapid.Check(t, func(r *rapid.T) {
		rounds := rapid.SliceOfN(rapid.SliceOfN(step, 5, 30), 1, 3).Draw(r, "rounds")
		var wrong error
		withRegistry(t, 2, func(_ *testing.T, f *faultyNetwork, _ *Client) {
			m := newRegistrationModel(f)
			for round, steps := range rounds {
				for n, s := range steps {
					m.do(100*round+n, s)
				}
				wrong = errors.Join(wrong, m.checkWhenCalm())
			}
		})
		if wrong != nil {
			r.Fatal(wrong)
		}
	})
}
