package deploys

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

const oldVersion, newVersion = "1", "2"

// slot is an address at which one process at a time can listen, like a unit of systemd.
type slot struct {
	address *net.TCPAddr
	action  chan struct{} // the lock for a stop and a start; a mutex would stop the virtual time

	process      *process  // nil while none runs
	hasHoldCache bool      // whether a process of the new version was held, and none has been ready since
	isReady      bool      // whether a process of the new version has been ready
	extendedAt   time.Time // when a process last asked its supervisor for more time
	staleID      string    // of the entry that a killed process has left behind
}

func (s *slot) lock()   { s.action <- struct{}{} }
func (s *slot) unlock() { <-s.action }

type process struct {
	isNew        bool
	id, address  string
	client       *client.Client       // nil if the process is registered without a lease
	registration *client.Registration // likewise
	lease        *lease               // likewise
}

func (w *world) isBroken(p *process) (is bool) {
	w.locked(func() { is = w.isBlighted || (p.isNew && w.build != good) })
	return is
}

func (w *world) newSlot() *slot {
	listener := w.network.Listen()
	s := &slot{address: listener.Addr().(*net.TCPAddr), action: make(chan struct{}, 1)}
	server := &http.Server{Handler: http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		switch p := w.answer(s); {
		case p == nil:
			panic(http.ErrAbortHandler)
		case w.isBroken(p):
			response.WriteHeader(http.StatusInternalServerError)
		}
	})}
	go func() { _ = server.Serve(listener) }()
	w.Cleanup(func() { _ = server.Close() })
	w.locked(func() { w.slots = append(w.slots, s) })
	return s
}

func (w *world) instanceAt(s *slot, isNew bool) registry.Instance {
	i := registry.Instance{
		Service: service, Address: s.address.IP.String(), Port: s.address.Port,
		Metadata: map[string]string{"version": oldVersion}, Tags: []string{"api"}, Identity: w.needsIdentity(),
	}
	if isNew {
		i.Metadata["version"] = newVersion
	}
	switch {
	case isNew && w.build == emptyVersion:
		i.Metadata["version"] = ""
	case isNew && w.build == unreachable:
		i.Tags, i.Identity = nil, false
	}
	if w.loop == staleEntries {
		i.ID = fmt.Sprint(i.Address, "-", isNew)
	}
	return i.Normalize()
}

func (w *world) startFleet() {
	for range w.machines {
		s := w.newSlot()
		if w.loop != staleEntries {
			w.start(s, false)
			continue
		}
		i := w.instanceAt(s, false)
		w.write(operation.Register{Instance: i})
		w.locked(func() { s.process, s.staleID = &process{id: i.ID, address: i.Address}, i.ID })
	}
	time.Sleep(time.Second)
}

// register starts a process that keeps an instance registered.
func (w *world) register(i registry.Instance) *process {
	p := &process{id: i.ID, address: i.Address, client: w.newClient(i.Address)}
	var err error
	p.registration, err = p.client.Register(w.Context(), i, client.InBackground())
	w.must(err)
	p.lease = w.followLease(i, p.registration)
	return p
}

// start starts a process that registers itself, and waits for its readiness in the background.
func (w *world) start(s *slot, isNew bool) {
	i := w.instanceAt(s, isNew)
	p := w.register(i)
	p.isNew = isNew
	w.locked(func() { s.process = p })
	w.checkStaleEntry(s)
	if !isNew {
		return
	}
	w.note("%s starts", p.id)
	w.running.Go(func() {
		err := p.registration.AwaitReady(context.Background(), func(reason error) {
			if held, ok := errors.AsType[*client.HoldError](reason); ok {
				w.locked(func() {
					s.hasHoldCache = w.cache != ""
					if held.Pending {
						s.extendedAt = time.Now()
					}
				})
			}
		})
		if err == nil {
			w.note("%s is ready", p.id)
			w.checkReadiness(s, p)
			w.locked(func() { s.isReady, s.hasHoldCache = true, false })
		}
	})
}

// checkStaleEntry is the health check of an entry without a lease. Any process at the port passes it.
func (w *world) checkStaleEntry(s *slot) {
	report := operation.ReportHealth{Service: service, Report: registry.Report{Status: registry.Unhealthy}}
	w.locked(func() {
		if report.ID = s.staleID; s.process != nil {
			report.Report.Status = registry.Healthy
		}
	})
	if report.ID != "" {
		w.write(report)
	}
}

// stop ends a process in an orderly way. Its supervisor reports the exit if it has not asked for it.
func (w *world) stop(s *slot, exit *registry.Exit) {
	var p *process
	w.locked(func() { p = s.process })
	if p != nil && p.registration != nil {
		ctx, cancel := context.WithTimeout(w.Context(), 5*time.Second)
		defer cancel()
		w.locked(func() { p.lease.isStopping = true })
		var err error
		if exit == nil {
			err = p.registration.Drain(ctx)
		} else {
			err = p.registration.CloseAfterExit(ctx, *exit)
		}
		w.note("%s stops: %v", p.id, err)
	}
	w.kill(s)
}

func (w *world) kill(s *slot) {
	var p *process
	w.locked(func() { p, s.process = s.process, nil })
	if p != nil && p.client != nil {
		w.end(p)
	}
	w.checkStaleEntry(s)
}

// end ends a process without a deregistration.
func (w *world) end(p *process) {
	w.locked(func() { p.lease.isStopping, p.lease.endedAt = true, time.Now() })
	_ = p.client.Close()
}

// restart stops the newest process of the new version, and starts it again after a while.
func (w *world) restart(exit *registry.Exit, after time.Duration) {
	var newest *slot
	w.locked(func() {
		for _, s := range w.slots {
			if s.process != nil && s.process.isNew {
				newest = s
			}
		}
	})
	if newest != nil {
		newest.lock()
		defer newest.unlock()
		w.stop(newest, exit)
		w.locked(func() { newest.extendedAt = time.Now().Add(after) })
		time.Sleep(after)
		w.start(newest, true)
	}
}
