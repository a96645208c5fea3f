package integration

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// rawWatch reads the events of a watch from its own connection.
type rawWatch struct {
	conn net.Conn

	mu    sync.Mutex
	index uint64
	at    time.Time       // when the event with that index arrived
	ids   map[string]bool // of the instances; nil if only the index matters
	err   error
}

// startRawWatches starts watches of the service payments, spread over the nodes.
func startRawWatches(t testing.TB, c *testcluster.Cluster, count int, withIDs bool) []*rawWatch {
	t.Helper()
	watches := make([]*rawWatch, count)
	var reading sync.WaitGroup
	for n := range watches {
		w := &rawWatch{conn: dialWatch(t, c, n, "service=payments")}
		if withIDs {
			w.ids = map[string]bool{}
		}
		watches[n] = w
		reading.Go(func() {
			err := w.read()
			w.mu.Lock()
			defer w.mu.Unlock()
			w.err = err
		})
	}
	t.Cleanup(func() {
		for _, w := range watches {
			_ = w.conn.Close()
		}
		reading.Wait()
	})
	return watches
}

// dialWatch starts a watch on one of the nodes, and reads nothing.
func dialWatch(t testing.TB, c *testcluster.Cluster, n int, query string) net.Conn {
	t.Helper()
	node := c.Nodes[n%len(c.Nodes)].HTTPAddr()
	conn, err := net.Dial("tcp", node)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	_, err = fmt.Fprintf(conn, "GET %s?%s HTTP/1.1\r\nHost: %s\r\nAccept: %s\r\n\r\n",
		api.PathWatch, query, node, api.TypeNDJSON)
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// read handles events until the connection is closed.
func (w *rawWatch) read() error {
	response, err := http.ReadResponse(bufio.NewReader(w.conn), nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	for lines := bufio.NewReader(response.Body); ; {
		line, err := lines.ReadBytes('\n')
		if err == nil {
			err = w.handle(line)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", response.Status, err)
		}
	}
}

func (w *rawWatch) handle(line []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ids != nil {
		if err := w.apply(line); err != nil {
			return err
		}
	}
	index := eventIndex(line)
	if index > 0 && index < w.index {
		return fmt.Errorf("the index went back from %d to %d", w.index, index)
	}
	if index > w.index {
		w.index, w.at = index, time.Now()
	}
	return nil
}

func (w *rawWatch) apply(line []byte) error {
	var event struct {
		Event api.EventType
		Data  struct {
			Instances, Upserted []registry.Instance
			Removed             []string
		}
	}
	if err := json.Unmarshal(line, &event); err != nil {
		return err
	}
	if event.Event == api.EventSnapshot {
		clear(w.ids)
	}
	for _, i := range append(event.Data.Instances, event.Data.Upserted...) {
		w.ids[i.ID] = true
	}
	for _, id := range event.Data.Removed {
		delete(w.ids, id)
	}
	return nil
}

// eventIndex returns the id of an event, or 0.
// It does not decode the event, so that thousands of watches leave time for the nodes.
func eventIndex(line []byte) uint64 {
	_, id, _ := bytes.Cut(line[:min(len(line), 64)], []byte(`"id":`))
	end := bytes.IndexAny(id, ",}")
	index, _ := strconv.ParseUint(string(id[:max(end, 0)]), 10, 64)
	return index
}

// waitForIndex waits until all watches have an index, and returns when each received it.
func waitForIndex(t testing.TB, watches []*rawWatch, index uint64) []time.Time {
	t.Helper()
	times := make([]time.Time, len(watches))
	waitFor(t, func(context.Context) error {
		for i, w := range watches {
			w.mu.Lock()
			current, at, err := w.index, w.at, w.err
			w.mu.Unlock()
			if err != nil {
				t.Fatalf("watch %d: %v", i, err)
			}
			if current < index {
				return fmt.Errorf("watch %d is at index %d, want %d", i, current, index)
			}
			times[i] = at
		}
		return nil
	})
	return times
}

// startBlockedWatches starts watches that read nothing, although their first event has 5 MB. That is more than the
// buffers of the connection can hold.
func startBlockedWatches(t testing.TB, c *testcluster.Cluster, count int) {
	t.Helper()
	large := instance("large", "")
	large.Metadata = map[string]string{}
	for k := range 60 {
		large.Metadata[fmt.Sprint("k", k)] = strings.Repeat("x", 1000)
	}
	for n := range 85 {
		large.ID = fmt.Sprint("l", n)
		retry(t, c.URL(0), apiclient.Register(large))
	}
	testcluster.AwaitWrites(t, c.URLs()...)
	for n := range count {
		dialWatch(t, c, n, "service=payments&service=large")
	}
}

// requireBlocked checks that the nodes have written a first snapshot only to the watches that read.
func requireBlocked(t testing.TB, c *testcluster.Cluster, reading int) {
	t.Helper()
	written := 0
	for n := range c.Nodes {
		_, value, _ := strings.Cut(string(get(t, c.URL(n)+api.PathMetrics).Body),
			`muster_watch_events_total{event="snapshot"} `)
		value, _, _ = strings.Cut(value, "\n")
		count, err := strconv.Atoi(value)
		if err != nil {
			t.Fatal(err)
		}
		written += count
	}
	if written != reading {
		t.Errorf("%d snapshots were written, want %d", written, reading)
	}
}

func TestBlockedWatchesDoNotDelayOthers(t *testing.T) {
	t.Parallel()
	c := testcluster.StartNodes(t, 3, nil)
	startBlockedWatches(t, c, 20)
	watches := startRawWatches(t, c, 100, true)
	for n := range 30 {
		id := fmt.Sprintf("p%02d", n)
		index := register(t, c.URL(n%3), "payments", id)
		if n%3 == 0 {
			index = mustCall(t, c.URL((n+1)%3), apiclient.Deregister("payments", id, 0)).Index
		}
		if n%10 != 9 {
			continue
		}
		waitForIndex(t, watches, index)
		want := discover(t, c.URL(0), "payments", index)
		for i, w := range watches {
			w.mu.Lock()
			got := slices.Sorted(maps.Keys(w.ids))
			w.mu.Unlock()
			if diff := cmp.Diff(want, got); diff != "" {
				t.Fatalf("watch %d at index %d (-want +got):\n%s", i, index, diff)
			}
		}
	}
	requireBlocked(t, c, len(watches))
}
