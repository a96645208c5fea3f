package docker

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"

	"github.com/musterhq/muster/cmd/muster/reconcile"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil/memnet"
)

// fakeEngine has the faults that a real engine does not show on request. test/interop has the tests with real engines.
type fakeEngine struct {
	*testing.T
	events chan events.Message // an empty one ends the stream
	states sync.Map            // by name: a status of the health check, or "hangs"
	down   atomic.Bool
	lists  atomic.Int64
	last   atomic.Value // the last list or error, as a string
}

func withEngine(t *testing.T, test func(f *fakeEngine)) {
	synctest.Test(t, func(t *testing.T) {
		f, network := &fakeEngine{T: t, events: make(chan events.Message)}, new(memnet.Network)
		server := network.NewServer(f)
		defer server.Close()
		c, err := client.New(client.WithHost(server.URL), client.WithAPIVersion("1.44"), client.WithDialContext(network.DialContext))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		f.states.Store("a", "healthy")
		engine := &Engine{Client: c, Name: "h", Address: "127.0.0.7"}
		defer concurrent.Start(t.Context(), func(ctx context.Context) { engine.Follow(ctx, f.record) })()
		f.want(time.Second, "a=healthy")
		test(f)
	})
}

func (f *fakeEngine) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	labels := map[string]string{serviceLabel: "web", portLabel: "80"}
	state, exists := f.states.Load(path.Base(path.Dir(r.URL.Path)))
	switch encoder := json.NewEncoder(w); {
	case f.down.Load():
		w.WriteHeader(http.StatusInternalServerError)
	case strings.HasSuffix(r.URL.Path, "/events"):
		f.stream(w, r)
	case strings.HasSuffix(r.URL.Path, "/containers/json"):
		f.lists.Add(1)
		var list []container.Summary
		for name := range f.states.Range {
			list = append(list, container.Summary{ID: name.(string), Labels: labels, State: container.StateRunning})
		}
		_ = encoder.Encode(list)
	case !exists:
		w.WriteHeader(http.StatusNotFound)
	case state == "hangs":
		<-r.Context().Done()
	default:
		_ = encoder.Encode(container.InspectResponse{
			State:  &container.State{Running: true, Health: &container.Health{Status: container.HealthStatus(state.(string))}},
			Config: &container.Config{Labels: labels, StopSignal: "SIGQUIT"}, HostConfig: &container.HostConfig{NetworkMode: "host"},
		})
	}
}

func (f *fakeEngine) stream(w http.ResponseWriter, r *http.Request) {
	for {
		w.(http.Flusher).Flush()
		var event events.Message
		select {
		case event = <-f.events:
		case <-r.Context().Done():
		}
		if event.Action == "" {
			return
		}
		_ = json.NewEncoder(w).Encode(event)
	}
}

func (f *fakeEngine) record(entries []reconcile.Entry, err error) {
	var words []string
	for _, e := range entries {
		words = append(words, fmt.Sprint(strings.TrimPrefix(e.Origin, "container "), "=", cmp.Or(e.Health.Status, "unreadable")))
	}
	if err != nil {
		words = append(words, "error")
	}
	f.last.Store(strings.Join(words, " "))
}

func (f *fakeEngine) send(action events.Action, id, signal string) {
	f.events <- events.Message{Action: action, Actor: events.Actor{ID: id, Attributes: map[string]string{"signal": signal}}}
}

func (f *fakeEngine) want(after time.Duration, want string) {
	f.Helper()
	time.Sleep(after)
	synctest.Wait()
	if got := f.last.Load(); got != want {
		f.Fatalf("got %q, want %q", got, want)
	}
}

func TestLostEventsAndBrokenStreams(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		f.states.Store("b", "starting")
		f.want(30*time.Second, "a=healthy b=unhealthy")
		f.down.Store(true)
		f.send("", "", "")
		f.want(time.Minute, "error")
		f.states.Delete("b")
		f.down.Store(false)
		f.want(2*time.Second, "a=healthy")
		f.states.Delete("a")
		f.send("die", "a", "")
		f.want(time.Second, "")
	})
}

func TestOnlyTheStopSignalRemovesAContainer(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		for _, signal := range []string{"1", "15", ""} {
			f.send("kill", "a", signal)
			f.want(time.Second, "a=healthy")
		}
		f.send("kill", "a", "3")
		f.want(time.Second, "")
		f.send("start", "a", "")
		f.want(time.Second, "a=healthy")
		f.send("kill", "a", "3")
		f.want(50*time.Second, "")
		f.want(time.Minute, "a=healthy")
	})
}

func TestContainerThatHangsDoesNotStopTheOthers(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		f.states.Store("a", "hangs")
		f.states.Store("b", "")
		f.send("start", "b", "")
		f.want(4*time.Second, "a=unreadable b=healthy")
		f.states.Store("a", "unhealthy")
		f.want(4*time.Second, "a=unhealthy b=healthy")
	})
}

func TestHealthChecksCauseNoList(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		before := f.lists.Load()
		f.states.Store("a", "unhealthy")
		f.send("exec_die", "a", "")
		f.send("health_status: unhealthy", "a", "")
		f.want(time.Second, "a=unhealthy")
		if got := f.lists.Load() - before; got != 0 {
			f.Errorf("got %d lists, want none", got)
		}
	})
}
