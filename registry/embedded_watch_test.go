package registry_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		var seen []string
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			for snapshot, err := range reg.Watch(ctx, "payments") {
				if err != nil {
					t.Errorf("got error %v; want none", err)
				}
				var text strings.Builder
				text.WriteString(fmt.Sprintf("%s at %d:", snapshot.Service, snapshot.Index))
				for _, i := range snapshot.Instances {
					text.WriteString(fmt.Sprintf(" %s:%d %s", i.ID, i.Port, i.Status))
				}
				seen = append(seen, text.String())
			}
		}()
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		put := func(i registry.Instance) func() {
			return func() {
				_, err := reg.Register(i)
				must(err)
			}
		}
		reports := func(status registry.Status, output string) func() {
			return func() {
				must(reg.ReportHealth("payments", "p1", "", registry.Report{Status: status, Output: output}))
			}
		}
		moved := sample.Instance(func(i *registry.Instance) { i.Port = 9090 })
		for _, step := range []struct {
			name string
			do   func()
			want string // empty if there is no snapshot
		}{
			{"start", func() {}, "payments at 0:"},
			{"another service", put(sample.Named("other", "1")), ""},
			{"register", put(sample.Instance()), "payments at 2: p1:8080 healthy"},
			{"register again", put(sample.Instance()), ""},
			{"unhealthy", reports(registry.Unhealthy, "refused"), "payments at 3: p1:8080 unhealthy"},
			{"another output", reports(registry.Unhealthy, "timed out"), ""},
			{"the same output", reports(registry.Unhealthy, "timed out"), ""},
			{"replace", put(moved), "payments at 5: p1:9090 healthy"},
			{"a second one", put(sample.Named("payments", "p2")), "payments at 6: p1:9090 healthy p2:8080 healthy"},
			{"maintenance",
				func() { must(reg.SetMaintenance("payments", "p2", registry.Maintenance{Enabled: true})) },
				"payments at 7: p1:9090 healthy p2:8080 healthy"},
			{"deregister", func() { must(reg.Deregister("payments", "p1")) }, "payments at 8: p2:8080 healthy"},
			{"deregister the last", func() { must(reg.Deregister("payments", "p2")) }, "payments at 9:"},
			{"change of another service", func() { must(reg.Deregister("other", "1")) }, ""},
			{"register after deregister", put(sample.Instance()), "payments at 11: p1:8080 healthy"},
		} {
			step.do()
			synctest.Wait()
			var want []string
			if step.want != "" {
				want = []string{step.want}
			}
			if diff := cmp.Diff(want, seen); diff != "" {
				t.Errorf("%s (-want +got):\n%s", step.name, diff)
			}
			seen = nil
		}
		cancel()
		<-ended
		if len(seen) > 0 {
			t.Errorf("after the end of the context: %q; want no snapshot", seen)
		}
	})
}

// TestWatchYieldsOnlyNewestChange checks that a notification alone yields no snapshot, and that a slow consumer gets
// only the newest one and does not block writers.
func TestWatchYieldsOnlyNewestChange(t *testing.T) {
	put := func(t *testing.T, reg *registry.Registry, id string) {
		if _, err := reg.Register(sample.Named("payments", id)); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		during func(t *testing.T, reg *registry.Registry) // while the consumer handles a snapshot
		want   []uint64
	}{
		"1000 registrations": {func(t *testing.T, reg *registry.Registry) {
			for n := range 1_000 {
				put(t, reg, fmt.Sprint(n))
			}
		}, []uint64{0, 1_000}},
		"a registration that was undone": {func(t *testing.T, reg *registry.Registry) {
			put(t, reg, "p1")
			if err := reg.Deregister("payments", "p1"); err != nil {
				t.Fatal(err)
			}
		}, []uint64{0}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := registry.New()
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				var got []uint64
				for snapshot := range reg.Watch(ctx, "payments") {
					got = append(got, snapshot.Index)
					c.during(t, reg)
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("got snapshots at %d, want %d", got, c.want)
				}
			})
		})
	}
}

func TestWatchEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for range reg.Watch(canceled, "payments") {
			t.Error("got a snapshot after the end of the context")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		for range reg.Watch(ctx, "payments") {
		}
		if lasted := time.Since(began); lasted != time.Minute {
			t.Errorf("the watch ended after %v; want 1m", lasted)
		}
		watch := reg.Watch(t.Context(), "payments")
		for range 2 { // The sequence can be used again.
			for range watch {
				break
			}
		}
	})
}

// TestWatchersSeeFinalState checks that watchers may skip versions, but see them in order and never miss the last one.
func TestWatchersSeeFinalState(t *testing.T) {
	defer goleak.VerifyNone(t)
	const services, writers, watchers, each = 3, 6, 12, 200
	reg := registry.New()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	name := func(n int) string { return fmt.Sprint("service-", n%services) }

	var writing, watching sync.WaitGroup
	final := make(chan struct{})
	for n := range watchers {
		watching.Go(func() {
			latest := registry.Snapshot{}
			for snapshot, err := range reg.Watch(ctx, name(n)) {
				if err != nil || snapshot.Service != name(n) || snapshot.Index < latest.Index {
					t.Errorf("got %d after %d, %v; want no lower index and no error", snapshot.Index, latest.Index, err)
				}
				latest = snapshot
				if len(snapshot.Instances) == 1 && snapshot.Instances[0].ID == "final" {
					break
				}
			}
			<-final
			instances := reg.Select(name(n), registry.Query{Status: registry.StatusAny})
			want := registry.Snapshot{Service: name(n), Index: instances[0].ModifyIndex, Instances: instances}
			if diff := cmp.Diff(want, latest); diff != "" {
				t.Errorf("last snapshot (-want +got):\n%s", diff)
			}
		})
	}
	seeds := testutil.NewRand(t)
	for w := range writers {
		random := testutil.ForkRand(seeds)
		writing.Go(func() {
			id := fmt.Sprint("w", w)
			for range each {
				if _, err := reg.Register(sample.Named(name(w), id)); err != nil {
					t.Error(err)
				}
				if random.IntN(2) == 0 {
					if err := reg.ReportHealth(name(w), id, "",
						registry.Report{Status: registry.Unhealthy}); err != nil {
						t.Error(err)
					}
				}
				if err := reg.Deregister(name(w), id); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writing.Wait()
	for n := range services {
		if _, err := reg.Register(sample.Named(name(n), "final")); err != nil {
			t.Error(err)
		}
	}
	close(final)
	watching.Wait()
}

func TestWatchAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := registry.New()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var got []string
		for instances := range reg.WatchAll(ctx) {
			var names []string
			for _, i := range instances {
				names = append(names, i.Service+i.ID)
			}
			got = append(got, strings.Join(names, " "))
			for _, i := range []registry.Instance{
				sample.Named("b", "1"), sample.Named("a", "2"), sample.Named("a", "1"),
			} {
				if _, err := reg.Register(i); err != nil {
					t.Fatal(err)
				}
			}
		}
		if want := []string{"", "a1 a2 b1"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// waitCounter is a context that counts how often a watch starts to wait.
type waitCounter struct {
	context.Context
	waits atomic.Int32
}

func (c *waitCounter) Done() <-chan struct{} {
	c.waits.Add(1)
	return c.Context.Done()
}

func TestWritesDoNotWakeWatchOfMissingService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, ctx := registry.New(), &waitCounter{Context: t.Context()}
		go func() {
			for range reg.Watch(ctx, "missing") {
			}
		}()
		for n := range 10 {
			if _, err := reg.Register(registered(n)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		if waits := ctx.waits.Load(); waits > 2 {
			t.Errorf("the watch has waited %d times; want at most 2: at its start, and after a service was added",
				waits)
		}
	})
}
