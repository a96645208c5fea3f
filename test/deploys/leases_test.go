package deploys

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// These are the documented delays, after which a dead process has one more TTL.
const (
	restoreGrace = time.Minute
	crowdGrace   = 30 * time.Second
)

// graceSlack covers the intervals at which nodes report a crowd and the end of a restore's grace.
const graceSlack = 3 * time.Second

type instanceKey struct{ service, id string }

// lease is the truth about the lease of a process.
type lease struct {
	registration *client.Registration
	isStopping   bool      // It may have deregistered.
	endedAt      time.Time // zero while the process runs
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

func (w *world) followLease(i registry.Instance, r *client.Registration) *lease {
	l := &lease{registration: r}
	w.locked(func() { w.leases[instanceKey{i.Service, i.ID}] = l })
	return l
}

// runBystanders runs the processes of another service, which nobody deploys. One runs until the end, and the others
// lose power. All are newer than the early backup.
func (w *world) runBystanders(ctx context.Context) {
	var all []*process
	for n := range 3 {
		i := registry.Instance{Service: "stock", Address: fmt.Sprint("127.0.9.", n+1), Port: 80}
		all = append(all, w.register(i.Normalize()))
	}
	for _, p := range all[1:] {
		concurrent.Sleep(ctx, w.between(5, 50))
		w.end(p)
	}
	<-ctx.Done()
	w.end(all[0])
}

func (w *world) checkLeases() {
	var claims []string
	w.locked(func() {
		for key, l := range w.leases {
			i, err := w.state().Instance(key.service, key.id)
			isListed := err == nil && !i.Expired
			hasRegistered := !l.registration.Status().LastHeartbeat.IsZero()
			if hasRegistered && !l.isStopping && !isListed {
				claims = append(claims, "a running process has lost its instance or its lease: "+key.id)
			}
			bound := latest(l.endedAt.Add(time.Second), w.ttlsBegin.Add(graceSlack)).Add(client.DefaultTTL)
			if isListed && !l.endedAt.IsZero() && !w.isDown && time.Now().After(bound) {
				claims = append(claims, "a dead process keeps its lease: "+key.id)
			}
		}
	})
	for _, text := range claims {
		w.claim(text)
	}
}
