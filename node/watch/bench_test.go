package watch_test

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// fleet returns a state with services of 100 instances each.
func fleet(b *testing.B, services int) *catalog.State {
	b.Helper()
	s := catalog.NewState()
	for n := range services {
		var operations []operation.Operation
		for i := range 100 {
			operations = append(operations,
				register(fmt.Sprint("service-", n), fmt.Sprint("10.0.0.", i, ":8080"), "v2"))
		}
		s = apply(b, s, operations...)
	}
	return s
}

// BenchmarkAdvance sends a change to a client. Others have received it before, so it is encoded already.
func BenchmarkAdvance(b *testing.B) {
	for _, c := range []struct {
		name      string
		selection watch.Selection
	}{
		{"one service", of("service-7")},
		{"one service by tag", tagged(of("service-7"), "v2")},
		{"all of 1000 services", everything},
	} {
		b.Run(c.name, func(b *testing.B) {
			s := fleet(b, 1_000)
			next := apply(b, s, report("service-7", "10.0.0.1:8080", registry.Unhealthy, ""))
			b.ReportAllocs()
			for b.Loop() {
				cursor := watch.Resume(c.selection, s.Index())
				for _, e := range mustAdvance(b, cursor, next, 0) {
					if !e.Last {
						b.Fatal("got more than one event; want one")
					}
				}
			}
		})
	}
}

// BenchmarkAdvanceMany applies a change and sends it to 1,000 clients.
func BenchmarkAdvanceMany(b *testing.B) {
	s := fleet(b, 1_000)
	cursors := make([]*watch.Cursor, 1_000)
	for n := range cursors {
		cursors[n] = watch.Resume(of("service-7"), s.Index())
		for range mustAdvance(b, cursors[n], s, 0) {
		}
	}
	status := []registry.Status{registry.Unhealthy, registry.Healthy}
	b.ReportAllocs()
	n, events := 0, 0
	for b.Loop() {
		s = apply(b, s, report("service-7", "10.0.0.1:8080", status[n%2], ""))
		n++
		for _, c := range cursors {
			for range mustAdvance(b, c, s, 0) {
				events++
			}
		}
	}
	if events != n*len(cursors) {
		b.Errorf("%d events for %d changes; want %d", events, n, n*len(cursors))
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(events), "ns/watcher")
}

// BenchmarkFirstEvents sends all services to a new client. They are encoded already.
func BenchmarkFirstEvents(b *testing.B) {
	s := fleet(b, 1_000)
	for range mustAdvance(b, watch.New(everything), s, 0) { // writes it
	}
	b.ReportAllocs()
	for b.Loop() {
		events := 0
		for range mustAdvance(b, watch.New(everything), s, 0) {
			events++
		}
		if events != 1_001 {
			b.Fatalf("got %d events, want 1001", events)
		}
	}
}
