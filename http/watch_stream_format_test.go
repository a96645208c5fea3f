package http

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	nethttp "net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// watchClient reads a watch and applies its events as a client does.
type watchClient struct {
	t          *testing.T
	response   *nethttp.Response
	disconnect context.CancelFunc
	body       *bufio.Reader
	instances  map[string][]string // ids by service
	id         uint64              // of the last event that had one
}

type watchEvent struct {
	kind api.EventType
	id   uint64 // 0 if the event has none
	data string
}

// watch starts a watch. The caller must close it.
func (n *network) watch(query string, headers ...string) *watchClient {
	n.Helper()
	ctx, disconnect := context.WithCancel(n.Context())
	n.Cleanup(disconnect)
	r, err := nethttp.NewRequestWithContext(ctx, "GET", "http://node.example/v1/watch?"+query, nil)
	if err != nil {
		n.Fatal(err)
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Set(name, value)
	}
	response, err := n.client.Do(r)
	if err != nil {
		n.Fatal(err)
	}
	if response.StatusCode != 200 {
		n.record(response).wantStatus(200)
	}
	return &watchClient{
		t: n.TB.(*testing.T), response: response, disconnect: disconnect,
		body: bufio.NewReader(response.Body), instances: map[string][]string{},
	}
}

// close disconnects the client, and returns when the server has noticed that.
func (c *watchClient) close() {
	c.disconnect() // Closing the body is not enough, because net/http would first try to drain it.
	synctest.Wait()
}

// want expects the next events, written as "kind id data". The data can be omitted.
func (c *watchClient) want(events ...string) {
	c.t.Helper()
	for _, want := range events {
		e := c.next()
		if got := fmt.Sprintf("%s %d %s", e.kind, e.id, e.data); got != want && !strings.HasPrefix(got, want+" ") {
			c.t.Fatalf("got event %q, want %q", got, want)
		}
	}
}

func (c *watchClient) wantInstances(want map[string][]string) {
	c.t.Helper()
	if diff := cmp.Diff(want, c.instances); diff != "" {
		c.t.Errorf("instances (-want +got):\n%s", diff)
	}
}

// next reads and applies an event.
func (c *watchClient) next() watchEvent {
	c.t.Helper()
	e, err := c.read()
	if err != nil {
		c.t.Fatalf("read an event: %v", err)
	}
	if e.id > 0 && e.id < c.id {
		c.t.Errorf("the event id decreased from %d to %d; want no decrease", c.id, e.id)
	}
	c.id = max(c.id, e.id)
	var data struct {
		Service             string
		Instances, Upserted []registry.Instance
		Removed             []string
	}
	if err := json.Unmarshal([]byte(e.data), &data); err != nil {
		c.t.Fatalf("%v in %q; want valid JSON", err, e.data)
	}
	ids := c.instances[data.Service]
	switch e.kind {
	case api.EventReset:
		clear(c.instances)
		return e
	case api.EventBookmark, api.EventHello, api.EventTransitions:
		return e
	case api.EventSnapshot:
		ids = nil
	}
	for _, i := range append(data.Instances, data.Upserted...) {
		ids = append(ids, i.ID)
	}
	ids = slices.DeleteFunc(ids, func(id string) bool { return slices.Contains(data.Removed, id) })
	slices.Sort(ids)
	c.instances[data.Service] = slices.Compact(ids)
	return e
}

// read reads an event in either format.
func (c *watchClient) read() (e watchEvent, err error) {
	if c.response.Header.Get("Content-Type") == api.TypeNDJSON {
		line, err := c.body.ReadBytes('\n')
		if err != nil {
			return e, err
		}
		var event api.Event
		err = json.Unmarshal(line, &event)
		e = watchEvent{kind: event.Event, data: string(event.Data)}
		if event.ID != nil {
			e.id = *event.ID
		}
		return e, err
	}
	for {
		line, err := c.body.ReadString('\n')
		if err != nil {
			return e, err
		}
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		switch name {
		case "event":
			e.kind = api.EventType(value)
		case "id":
			if e.id, err = strconv.ParseUint(value, 10, 64); err != nil {
				return e, err
			}
		case "data":
			e.data = value
		case "":
			return e, nil
		default:
			return e, fmt.Errorf("unknown field in the line %q", line)
		}
	}
}

func TestWatchSendsStateAndChanges(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "p1")
		w := n.watch("service=payments&service=orders")
		defer w.close()
		r := result{httptest.NewRecorder(), t}
		maps.Copy(r.Header(), w.response.Header)
		r.wantCommonHeaders()
		r.wantHeader("Content-Type", "text/event-stream")
		r.wantHeader(api.HeaderAge, "7")
		r.wantHeader(api.HeaderIndex, "1")
		w.want(`snapshot 0 {"index":1,"service":"orders","instances":[]}`, "snapshot 1")

		start := time.Now()
		n.register("orders", "o1")
		w.want("delta 2")
		n.deregister("payments", "p1")
		w.want(`delta 3 {"index":3,"service":"payments","upserted":[],"removed":["p1"]}`)
		wantDuration(t, start, 0)
		w.wantInstances(map[string][]string{"orders": {"o1"}, "payments": {}})
	})
}

func TestWatchOfAllServicesStartsWithReset(t *testing.T) {
	testNetwork(t, func(_ *testing.T, n *network) {
		first := n.watch("all=true")
		defer first.close()
		first.want("reset 0", "bookmark 0")
		n.register("payments", "p1")
		first.want("delta 1")
		n.register("orders", "o1")
		first.want("delta 2")
		second := n.watch("all=true")
		defer second.close()
		second.want("reset 0", "snapshot 0", "snapshot 2")
	})
}

func TestWatchFiltersInstances(t *testing.T) {
	testNetwork(t, func(_ *testing.T, n *network) {
		w := n.watch("service=payments&filter=id+!=+%22p1%22&status=healthy")
		defer w.close()
		w.want("snapshot 0")
		n.register("payments", "p1")
		n.register("orders", "o1")
		n.register("payments", "p2")
		w.want("delta 3")
		w.wantInstances(map[string][]string{"payments": {"p2"}})
	})
}

func TestWatchFormatsHaveSameEvents(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "p1", "p2")
		sse, ndjson := n.watch("all=true"), n.watch("all=true", "Accept: application/x-ndjson")
		defer sse.close()
		defer ndjson.close()
		if got := ndjson.response.Header.Get("Content-Type"); got != api.TypeNDJSON {
			t.Errorf("got Content-Type %q; want %q", got, api.TypeNDJSON)
		}
		for _, change := range []func(){
			func() {}, func() {}, // reset, snapshot
			func() { n.register("payments", "p3") },
			func() { n.deregister("payments", "p1") },
		} {
			change()
			if a, b := sse.next(), ndjson.next(); a != b {
				t.Errorf("got %+v and %+v; want them equal", a, b)
			}
		}
	})
}

func TestNegotiateFormat(t *testing.T) {
	for accept, want := range map[string]string{
		"":                              api.TypeEventStream,
		"*/*":                           api.TypeEventStream,
		"text/event-stream":             api.TypeEventStream,
		"text/*":                        api.TypeEventStream,
		"application/x-ndjson;q=0, */*": api.TypeEventStream,
		"text/event-stream, application/x-ndjson":       api.TypeEventStream,
		"application/x-ndjson":                          api.TypeNDJSON,
		"application/x-ndjson, */*;q=0.1":               api.TypeNDJSON,
		"text/event-stream;q=0.2, application/x-ndjson": api.TypeNDJSON,
		"invalid//, Application/X-NDJSON":               api.TypeNDJSON,
		"application/json":                              "",
		"application/x-ndjson;q=0":                      "",
		"application/x-ndjson;q=much":                   "",
	} {
		got, err := negotiateFormat(&nethttp.Request{Header: nethttp.Header{"Accept": {accept}}})
		if got != want || (err == nil) != (want != "") {
			t.Errorf("Accept: %s: got %q, %v; want %q", accept, got, err, want)
		}
	}
}

func TestInvalidWatch(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	for query, detail := range map[string]string{
		"": "service", "all=false": "service", "all=yes": "all", "all=true&service=a": "all", "service=": "service",
		"service=..": "service", "service=a/../b": "service",
		strings.Repeat("service=a&", maxWatchedServices+1): "1000",
		"service=a&index=-1": "index", "service=a&index=": "index", "service=a&status=sick": "status",
		"service=a&filter=x": "filter", "service=a&max_stale=1s": "max_stale", "service=a&wait=1s": "min_index",
		"service=a&consistency=linearizable": "consistency", "service=a&ack=": "ack", "service=a&ack=node:x": "ack",
		"service=a&meta.=1": "meta.",
	} {
		f.get("/v1/watch?"+query).wantProblem(api.CodeInvalidRequest, detail)
		f.get("/v1/watch?"+query, "Accept: application/x-ndjson").wantProblem(api.CodeInvalidRequest, detail)
	}
	const all = "/v1/watch?all=true"
	f.get(all, "Last-Event-ID: last").wantProblem(api.CodeInvalidRequest, "Last-Event-ID")
	f.get(all, "Accept: text/html").wantProblem(api.CodeInvalidRequest, "Accept", "application/x-ndjson")
	f.get(all + "&min_index=1&cluster=01OTHER").wantProblem(api.CodeConflict)
	f.get(all + "&cluster=01OTHER&index=1").wantProblem(api.CodeConflict)
	f.get(all + "&min_index=9&wait=0s").wantProblem(api.CodeIndexNotReached)

	f.node.catchingUp = true
	f.get(all).wantProblem(api.CodeNotReady)
	f.node.catchingUp = false
	f.node.Machine.Stop(fmt.Errorf("%w: the state is being replaced", fault.ErrNotReady))
	f.get(all).wantProblem(api.CodeNotReady, "replaced")
}

func TestHeadOfWatchDoesNotWait(t *testing.T) {
	r := newFixture(t).call("HEAD", "/v1/watch?all=true", "", "Accept: application/x-ndjson").wantStatus(200)
	r.wantHeader("Content-Type", api.TypeNDJSON)
	if r.Body.Len() > 0 {
		t.Errorf("got the body %s; want none", r.Body)
	}
}

func TestWatchWaitsForMinIndex(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		time.AfterFunc(3*time.Second, func() { n.register("payments", "p1") })
		start := time.Now()
		w := n.watch("service=payments&min_index=1")
		defer w.close()
		w.want("snapshot 1")
		wantDuration(t, start, 3*time.Second)
	})
}

func TestAcknowledgingWatch(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "p1")
		w := n.watch("service=payments&ack=gateway")
		hello := w.next()
		var body api.Hello
		err := json.Unmarshal([]byte(hello.data), &body)
		if err != nil || hello.kind != api.EventHello || hello.id != 0 || len(body.Watch) < 20 {
			t.Fatalf("got %+v, %v; want a hello with a long watch ID and no event id", hello, err)
		}
		acknowledge := func(index uint64) result {
			return n.call("POST", api.PathWatchAck(body.Watch), fmt.Sprintf(`{"index": %d}`, index))
		}
		w.want("snapshot 1")
		acknowledge(2).wantProblem(api.CodeConflict, "2", "1") // not sent yet
		acknowledge(1).wantStatus(204)

		// A drain waits for an index at which the watched service has not changed.
		start := time.Now()
		unchanged := []operation.Operation{operation.SetMaintenance{Service: "payments", ID: "p1"}}
		go func() {
			_, _ = n.node.Node.Write(t.Context(), node.Caller{},
				node.WriteRequest{Operations: unchanged, Drain: time.Minute})
		}()
		w.want(`bookmark 2 {"index":2,"age":"7ms","ack":true}`)
		wantDuration(t, start, 0)
		acknowledge(2).wantStatus(204)
		acknowledge(1).wantStatus(204) // An acknowledgement may arrive late.

		path := api.PathWatchAck(body.Watch)
		n.call("POST", path, `{}`).wantProblem(api.CodeInvalidRequest, "index")
		n.call("POST", path, `{"index": -1}`).wantProblem(api.CodeInvalidRequest, "index")
		n.call("POST", path+"?index=2", `{"index": 2}`).wantProblem(api.CodeInvalidRequest, "index")
		n.call("POST", "/v1/watch/a%2Fb/ack", `{"index": 2}`).wantProblem(api.CodeWatchNotFound)
		w.close()
		acknowledge(2).wantProblem(api.CodeWatchNotFound)
	})
}

func TestWatchSendsBookmarks(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "p1")
		w := n.watch("service=payments")
		defer w.close()
		w.want("snapshot 1")
		for end := time.Now().Add(time.Hour); time.Now().Before(end); {
			start := time.Now()
			w.want(`bookmark 1 {"index":1,"age":"7ms"}`)
			if took := time.Since(start); took > bookmarkInterval || took < bookmarkInterval*2/3 {
				t.Fatalf("a bookmark came after %s; want %s to %s", took, bookmarkInterval*2/3, bookmarkInterval)
			}
			if now := time.Now(); !now.Equal(now.Truncate(api.HeartbeatStep)) {
				t.Fatalf("a bookmark came at %s; want a multiple of %s", now, api.HeartbeatStep)
			}
		}
		n.node.advance(9)
		w.want(`bookmark 9 {"index":9,"age":"7ms"}`)
	})
}

func TestWatchSendsBookmarksBetweenManyChanges(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		w := n.watch("service=payments")
		defer w.close()
		w.want("snapshot 0")
		last := time.Now()
		for i, end := 0, last.Add(3*bookmarkInterval); time.Now().Before(end); i++ {
			n.register("payments", fmt.Sprintf("p%d", i%50))
			n.deregister("payments", fmt.Sprintf("p%d", i%50))
			if w.next().kind == api.EventBookmark {
				last = time.Now()
			}
			if since := time.Since(last); since > bookmarkInterval {
				t.Fatalf("no bookmark for %s; want one within %s", since, bookmarkInterval)
			}
		}
	})
}

func TestWatchCombinesFrequentChanges(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		w := n.watch("service=payments")
		defer w.close()
		w.want("snapshot 0")
		var writes sync.WaitGroup
		defer writes.Wait()
		writes.Go(func() {
			for i := range 5_000 { // in five seconds
				n.register("payments", fmt.Sprintf("p%04d", i))
				time.Sleep(time.Millisecond)
			}
		})
		start, events := time.Now(), 0
		for w.id < 5_000 {
			w.next()
			events++
		}
		if took := time.Since(start); took > 5*time.Second+updateInterval {
			t.Errorf("the last change came after %s; want at most %s", took, 5*time.Second+updateInterval)
		}
		const least = int(5 * time.Second / updateInterval)
		if most := least + updateBurst + 2; events > most || events < least {
			t.Errorf("%d events, want %d to %d", events, least, most)
		}
		if got := len(w.instances["payments"]); got != 5_000 {
			t.Errorf("the client has %d instances; want 5000", got)
		}
	})
}

func TestSlowWatchDoesNotDelayOthers(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "p0")
		slow, fast := n.watch("service=payments"), n.watch("service=payments")
		defer slow.close()
		defer fast.close()
		slow.want("snapshot 1")
		fast.want("snapshot 1")
		for i := range 600 {
			id := fmt.Sprintf("p%d", 1+i%100)
			n.register("payments", id)
			if i%3 == 0 {
				n.deregister("payments", id)
			}
			start := time.Now()
			for fast.id < n.node.State().Service("payments").Index() {
				fast.next()
			}
			if took := time.Since(start); took > updateInterval {
				t.Fatalf("the fast client waited %s; want at most %s", took, updateInterval)
			}
			time.Sleep(updateInterval)
		}
		events := 0
		for ; slow.id < fast.id; events++ {
			slow.next()
		}
		slow.wantInstances(fast.instances)
		if events > 10 {
			t.Errorf("the slow client received %d events; want at most 10", events)
		}
	})
}

func TestStalledWatchKeepsNoStateInMemory(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		for i := range 100 { // more than the server buffers
			n.register("payments", fmt.Sprintf("p%d", i))
		}
		stalled := n.dial("GET /v1/watch?all=true HTTP/1.1\r\nHost: n\r\n\r\n")
		defer func() { _ = stalled.Close() }()
		synctest.Wait()
		state := weak.Make(n.node.State())
		n.register("payments", "another")
		runtime.GC()
		if state.Value() != nil {
			t.Error("the previous state is still in memory; want it freed")
		}
	})
}

func TestShutdownEndsWatches(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.node.clusterErr = fault.ErrNoLeader // The watch with index 999 waits for a leader.
		first := n.watch("service=payments")
		first.want("snapshot 0")
		stalled := n.dial("GET /v1/watch?service=payments HTTP/1.1\r\nHost: n\r\n\r\n")
		defer func() { _ = stalled.Close() }()
		waiting := n.watch("service=payments&index=999", "Accept: application/x-ndjson")
		synctest.Wait()

		var clients sync.WaitGroup
		for _, w := range []*watchClient{first, waiting} {
			clients.Go(func() {
				if rest, err := io.ReadAll(w.body); err != nil || len(rest) > 0 {
					t.Errorf("got %q, %v; want the end of the stream", rest, err)
				}
			})
		}
		start := time.Now()
		if err := n.server.Shutdown(t.Context()); err != nil {
			t.Errorf("Shutdown: %v; want no error", err)
		}
		if took := time.Since(start); took > 4*shutdownDelay {
			t.Errorf("Shutdown took %s; want at most %s", took, 4*shutdownDelay)
		}
		clients.Wait()
	})
}

func TestClosedWatchReleasesResources(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		named, all := n.watch("service=payments"), n.watch("all=true")
		named.want("snapshot 0")
		all.want("reset 0", "bookmark 0")
		n.wantMetrics(map[string]string{"muster_watch_streams": "2"})
		named.close()
		all.close()
		n.wantMetrics(map[string]string{
			"muster_watch_streams":                        "0",
			`muster_watch_events_total{event="snapshot"}`: "1",
			`muster_watch_events_total{event="bookmark"}`: "1",
			`muster_watch_events_total{event="reset"}`:    "1",
		})
	})
}

func TestWatchResumesAfterIndex(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "p1", "p2", "p3")
		n.deregister("payments", "p1")
		for _, request := range [][]string{
			{"service=payments&index=2"}, {"service=payments", "Last-Event-ID: 2"},
			{"service=payments&index=1", "Last-Event-ID: 2"},
		} {
			w := n.watch(request[0], request[1:]...)
			w.want("delta 4")
			w.wantInstances(map[string][]string{"payments": {"p3"}})
			w.close()
		}
		n.register("orders", "o1")
		start := time.Now()
		w := n.watch("service=payments&index=4")
		defer w.close()
		w.want(`bookmark 5 {"index":5,"age":"7ms"}`)
		wantDuration(t, start, 0)
	})
}

func TestWatchResumesBeforeHistory(t *testing.T) {
	testNetwork(t, func(_ *testing.T, n *network) {
		n.node.replaceState(9,
			registry.Instance{Service: "payments", ID: "p1", Status: registry.Healthy, ModifyIndex: 9})
		named, all := n.watch("service=payments&service=orders&index=3"), n.watch("all=true&index=3")
		defer named.close()
		defer all.close()
		named.want(`snapshot 0 {"index":9,"service":"orders","instances":[]}`, "snapshot 9")
		all.want("reset 0", "snapshot 9")
	})
}

// A client that resumes at a node that is a little behind must neither receive old changes again nor start from
// scratch.
func TestWatchResumesAheadOfNode(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "p1")
		n.node.readIndex = 3
		start := time.Now()
		w := n.watch("service=payments&index=2")
		defer w.close()
		wantDuration(t, start, 0) // The response begins immediately.
		time.AfterFunc(20*time.Second, func() { n.register("payments", "p2") })
		w.want("bookmark 2") // The client has this state already.
		wantDuration(t, start, 20*time.Second)
		n.register("payments", "p3")
		w.want("delta 3")
		w.wantInstances(map[string][]string{"payments": {"p3"}})
	})
}

func TestWatchResetsIfIndexIsNotInLog(t *testing.T) {
	const noLeader = 3 * time.Minute
	for name, test := range map[string]struct {
		index       int
		commitIndex func(elapsed time.Duration) (uint64, error)
		after       time.Duration // and up to two commitIndexIntervals
	}{
		"beyond the log": {999, func(time.Duration) (uint64, error) { return 1, nil }, 0},
		"no leader at first": {999, func(elapsed time.Duration) (uint64, error) {
			if elapsed < noLeader {
				return 0, fault.ErrNoLeader
			}
			return 1, nil
		}, noLeader},
		// Raft's own entries change no state, so no client can have received their index.
		"entry of Raft": {3, func(time.Duration) (uint64, error) { return 3, nil }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			testNetwork(t, func(t *testing.T, n *network) {
				n.register("payments", "p1")
				start := time.Now()
				n.node.commitIndex = func() (uint64, error) { return test.commitIndex(time.Since(start)) }
				w := n.watch(fmt.Sprintf("service=payments&index=%d", test.index))
				defer w.close()
				w.want("reset 0", "snapshot 1")
				if took := time.Since(start); took < test.after || took > test.after+2*commitIndexInterval {
					t.Errorf("the reset came after %s, want %s", took, test.after)
				}
			})
		})
	}
}

func TestWatchThatWaitsEndsWhenClientDisconnects(t *testing.T) {
	testNetwork(t, func(_ *testing.T, n *network) {
		n.node.clusterErr = fault.ErrNoLeader
		n.watch("service=payments&index=999").close()
		time.Sleep(time.Millisecond)
		n.wantMetrics(map[string]string{"muster_watch_streams": "0"})
	})
}

// The client must look for another node, because this one would send no events.
func TestWatchEndsIfOnlyOtherNodesReceiveWrites(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		c := n.watch("service=payments")
		defer c.close()
		ended := make(chan error)
		go func() {
			_, err := io.Copy(io.Discard, c.response.Body)
			ended <- err
		}()
		time.Sleep(time.Minute)
		n.node.set(func() { n.node.cutOff = fmt.Errorf("%w: no leader", fault.ErrNoLeader) })
		time.Sleep(time.Minute)
		n.wantMetrics(map[string]string{"muster_watch_streams": "1"})
		start := time.Now()
		n.node.set(func() { n.node.cutOff = fmt.Errorf("%w: this node can't reach the leader", fault.ErrNotReady) })
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if took := time.Since(start); took > bookmarkInterval/2 {
			t.Errorf("the watch ended after %s; want at most %s", took, bookmarkInterval/2)
		}
	})
}

func TestWatchSendsTransitionsBeforeTheID(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		n.register("payments", "p1")
		w := n.watch("service=payments&transitions=true")
		defer w.close()
		w.want("snapshot 1")
		filtered := n.watch("service=payments&status=unhealthy&transitions=true")
		defer filtered.close()
		filtered.want("snapshot 1")

		n.register("payments", "p2")
		w.want("transitions 0", "delta 2")
		filtered.want("transitions 2")

		n.register("other", "o1")
		resumed := n.watch("service=payments&service=orders&transitions=true&index=1")
		defer resumed.close()
		var list api.TransitionList
		if err := json.Unmarshal([]byte(resumed.next().data), &list); err != nil || len(list.Transitions) != 1 ||
			list.Transitions[0].Instance.ID != "p2" {
			t.Errorf("got %+v, %v, want only the transition of p2", list, err)
		}
		resumed.want("delta 3")
	})
}

func TestWatchersOfAService(t *testing.T) {
	testNetwork(t, func(t *testing.T, n *network) {
		for _, query := range []string{
			"service=z&service=payments&ack=1&caller=web", "service=payments&ack=2&caller=web", "all=true&ack=proxy",
			"service=payments", "all=true", "service=orders",
		} {
			defer n.watch(query, "User-Agent: curl/8.5.0").close()
		}
		n.watch("service=payments&caller=gone").close()
		n.get("/v1/services/payments/watchers").wantBody(`{"watchers":[{"name":"curl","count":1,"node":"n1"},` +
			`{"name":"proxy","count":1,"node":"n1"},{"name":"web","count":2,"node":"n1"}],"missing_nodes":[]}`)
	})
}
