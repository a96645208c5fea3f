package healthchecks

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// watcher records what a watch of a service shows.
type watcher struct {
	mu        sync.Mutex
	status    map[string]registry.Status // by instance
	changes   map[string]int             // by instance
	removed   []time.Time                // when an instance was no longer healthy
	preserved *api.Preservation
}

// watchService watches a service on a node until the test ends.
func watchService(t *testing.T, node *testcluster.Process, service string) *watcher {
	t.Helper()
	w := &watcher{status: map[string]registry.Status{}, changes: map[string]int{}}
	ctx, cancel := context.WithCancel(t.Context())
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, node.HTTP+"/v1/watch?service="+service, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Accept", "application/x-ndjson")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	reading.Go(func() {
		defer func() { _ = response.Body.Close() }()
		for events := json.NewDecoder(response.Body); ; {
			var e watchEvent
			if events.Decode(&e) != nil {
				return
			}
			w.record(&e)
		}
	})
	t.Cleanup(func() {
		cancel()
		reading.Wait()
	})
	return w
}

type watchEvent struct {
	Event string
	Data  struct {
		Instances, Upserted []registry.Instance
		Preserved           *api.Preservation
	}
}

func (w *watcher) record(e *watchEvent) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if e.Event != "snapshot" && e.Event != "delta" {
		return
	}
	w.preserved = e.Data.Preserved
	for _, i := range append(e.Data.Instances, e.Data.Upserted...) {
		before, known := w.status[i.ID]
		w.status[i.ID] = i.Status
		if !known || before == i.Status {
			continue
		}
		w.changes[i.ID]++
		if before == registry.Healthy {
			w.removed = append(w.removed, time.Now())
		}
	}
}

// maxRemovedWithin returns how many instances were taken out at most within any period of a length.
func (w *watcher) maxRemovedWithin(d time.Duration) (most int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for first, start := range w.removed {
		n := 0
		for _, at := range w.removed[first:] {
			if at.Sub(start) < d {
				n++
			}
		}
		most = max(most, n)
	}
	return most
}

// preservedReason returns why instances are preserved, or "" if none is.
func (w *watcher) preservedReason() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.preserved == nil {
		return ""
	}
	return w.preserved.Reason
}

func (w *watcher) statusChanges(id string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.changes[id]
}
