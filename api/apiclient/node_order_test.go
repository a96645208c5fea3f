package apiclient

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
)

// pointing returns a handler whose responses name a leader.
func pointing(leader *string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(api.HeaderLeader, *leader)
		respondOK(w, r)
	}
}

func do[T any](t *testing.T, c *Client, call Call[T]) {
	t.Helper()
	if _, err := Do(t.Context(), c, call); err != nil {
		t.Fatal(err)
	}
}

func TestWritesGoToTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hint := ""
		first, leader := serve(t, pointing(&hint)), serve(t, pointing(&hint))
		hint = leader.url
		c := client(t, first.url)
		do(t, c, ListServices(Query{}))
		for range 5 {
			do(t, c, Deregister("payments", "p1", 0))
			do(t, c, ListServices(Query{}))
		}
		if first.asked.Load() != 6 || leader.asked.Load() != 5 {
			t.Errorf("the first node was asked %d times, the leader %d times", first.asked.Load(), leader.asked.Load())
		}
	})
}

func TestHeartbeatsGoToTheNodeOfTheWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hint := ""
		first, watched, leader := serve(t, pointing(&hint)), serve(t, pointing(&hint)), serve(t, pointing(&hint))
		hint = leader.url
		c := client(t, first.url, watched.url)
		do(t, c, ListServices(Query{}))
		wantFirst := func(want string) {
			t.Helper()
			if got := c.nodesFor(SendHeartbeats(time.Second).request)[0].url.String(); got != want {
				t.Errorf("heartbeats go to %s, want %s", got, want)
			}
		}
		wantFirst(first.url)
		w := &Watcher{Client: c, node: c.endpoints.configured[1]}
		_, err := w.read(t.Context(), func() {})
		wantFirst(watched.url)
		c.nodeFailed(w.node, err)
		wantFirst(first.url)
	})
}

func TestUnreachableLeaderIsNotTriedForEveryWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hint := unreachable(t)
		first := serve(t, pointing(&hint))
		c := client(t, first.url)
		do(t, c, ListServices(Query{}))
		for range 5 {
			do(t, c, Deregister("payments", "p1", 0))
		}
		if c.endpoints.leader != "" || first.asked.Load() != 6 {
			t.Errorf("leader %q; the node was asked %d times", c.endpoints.leader, first.asked.Load())
		}
	})
}

func TestInvalidLeaderAddressIsIgnored(t *testing.T) {
	for _, hint := range []string{
		"https://n2:7300", "ftp://n2", "n2 n3", "http://n2:7300/elsewhere", "http://user@n2:7300",
	} {
		first := serve(t, pointing(&hint))
		c := client(t, first.url)
		do(t, c, ListServices(Query{}))
		if c.endpoints.count() != 1 || c.endpoints.leader != "" {
			t.Errorf("%q was added", hint)
		}
	}
}

func TestRefreshReplacesDiscoveredEndpoints(t *testing.T) {
	listed := []string{}
	node := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		var nodes []string
		for _, address := range listed {
			nodes = append(nodes, fmt.Sprintf(`{"http": %q}`, address))
		}
		fmt.Fprintf(w, `{"id": "C1", "nodes": [%s]}`, strings.Join(nodes, ","))
	})
	c := client(t, node.url)
	for _, now := range [][]string{{"http://n2:1", "http://n3:1", "https://n4:1"}, {"http://n3:1"}, {}} {
		listed = now
		if err := refreshEndpoints(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		want := 1
		for _, address := range now {
			if address[:5] == "http:" {
				want++
			}
		}
		if c.endpoints.count() != want || c.endpoints.configured[0].url.String() != node.url {
			t.Errorf("after %v %d nodes are known, want %d", now, c.endpoints.count(), want)
		}
	}
}

func TestRefreshFromNodeWithoutClusterChangesNothing(t *testing.T) {
	responses := `{"id": "C1", "nodes": [{"http": "http://n2:1"}]}`
	c := client(t, serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, responses) }).url)
	if err := refreshEndpoints(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	for _, responses = range []string{`{"id": "", "nodes": []}`, `{}`, ""} {
		if err := refreshEndpoints(t.Context(), c); err == nil || c.endpoints.count() != 2 {
			t.Errorf("after %q %d nodes are known, %v, want an error and 2", responses, c.endpoints.count(), err)
		}
	}
}

func TestFailedNodeIsAskedLastUntilItsPenaltyEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := client(t, "http://n1", "http://n2")
		firstAsked := func() string { return c.endpoints.order(preferNone, time.Second)[0].url.Host }
		n1 := c.endpoints.configured[0]
		before := time.Duration(0)
		for _, most := range []time.Duration{2 * minPenalty, 4 * minPenalty, 8 * minPenalty} {
			c.endpoints.failed(n1, io.EOF)
			behind := time.Until(n1.penaltyUntil)
			if firstAsked() != "n2" || behind > most || behind < most/4 || behind <= before/8 {
				t.Fatalf("%s is asked; the penalty of n1 is %s, want n2 and a growing penalty of at most %s",
					firstAsked(), behind, most)
			}
			before = behind
			time.Sleep(behind)
		}
		if firstAsked() != "n1" || firstAsked() != "n2" {
			t.Error("the node was not tried by exactly one caller")
		}
		for range 100 {
			c.endpoints.failed(n1, io.EOF)
		}
		if behind := time.Until(n1.penaltyUntil); behind > 2*maxPenalty {
			t.Errorf("the penalty is %s, want at most %v", behind, 2*maxPenalty)
		}
		c.endpoints.responded(n1.url, "")
		if firstAsked() != "n1" {
			t.Error("a node that responds is still asked last")
		}
	})
}

// responder is a transport without a network.
type responder func(r *http.Request) *http.Response

func (result responder) RoundTrip(r *http.Request) (*http.Response, error) { return result(r), nil }

// Overloaded nodes may still handle this call. Clients must not add to the load.
func TestLastingFailuresDoNotRefreshEndpointsTooOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		c, err := NewWith(Options{Addresses: []string{"n1"}, Transport: responder(func(*http.Request) *http.Response {
			asked++
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewBufferString("{}"))}
		})})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			KeepEndpointsFresh(ctx, c)
		}()
		for range 6_000 {
			concurrent.Notify(c.refresher.used)
			concurrent.Notify(c.refresher.failed)
			time.Sleep(100 * time.Millisecond)
		}
		cancel()
		<-done
		if asked < 5 || asked > 40 {
			t.Errorf("asked %d times in ten minutes, want 5 to 40", asked)
		}
	})
}

func TestFirstRefreshIsRetriedSoonUntilItSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		up := time.Now().Add(time.Second)
		c, err := NewWith(Options{Addresses: []string{"n1"}, Transport: responder(func(*http.Request) *http.Response {
			if time.Now().Before(up) {
				return &http.Response{StatusCode: http.StatusBadGateway, Body: http.NoBody}
			}
			result := `{"id": "C1", "nodes": [{"http": "http://n2"}]}`
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(result))}
		})})
		if err != nil {
			t.Fatal(err)
		}
		concurrent.Notify(c.refresher.used)
		ctx, cancel := context.WithTimeout(t.Context(), refreshInterval/3)
		defer cancel()
		KeepEndpointsFresh(ctx, c)
		if n := c.endpoints.count(); n != 2 {
			t.Errorf("%d nodes are known, want 2", n)
		}
	})
}

// While the registry is down, the refreshes of all clients would add to the calls that overload it when it returns.
func TestOnlyAFailureThatAnotherNodeCoversRefreshesEndpoints(t *testing.T) {
	for down, want := range map[string]int{"": 0, "n1": 1, "n1 n2": 0} {
		c, err := NewWith(Options{Addresses: []string{"n1", "n2"},
			Transport: responder(func(r *http.Request) *http.Response {
				if strings.Contains(down, r.URL.Host) {
					return &http.Response{StatusCode: http.StatusBadGateway, Body: http.NoBody}
				}
				return &http.Response{
					StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewBufferString(`{"id": "C1"}`)),
				}
			})})
		if err != nil {
			t.Fatal(err)
		}
		_, _ = Do(t.Context(), c, GetCluster())
		if got := len(c.refresher.failed); got != want {
			t.Errorf("the nodes %q are down: %d refreshes are due, want %d", down, got, want)
		}
	}
}

// The client reaches only a load balancer.
func TestDiscoveredAddressThatHasNeverRespondedIsNotAskedFirstAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &client(t, "http://balancer").endpoints
		firstAsked := func() *endpoint {
			time.Sleep(2 * maxPenalty)
			e.responded(e.configured[0].url, "http://leader")
			return e.order(preferLeader, time.Second)[0]
		}
		leader := firstAsked()
		e.failed(leader, io.EOF)
		if got := firstAsked(); leader.url.Host != "leader" || got == leader {
			t.Errorf("%s is asked, and %s after its failure, want the leader and the balancer", leader.url, got.url)
		}
		e.responded(leader.url, "")
		e.failed(leader, io.EOF)
		if got := firstAsked(); got != leader {
			t.Errorf("after the leader has responded once, %s is asked, want the leader", got.url)
		}
	})
}
