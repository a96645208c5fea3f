package apiclient

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// serveCountingWrites returns a node that responds to probes with a handler, and counts the writes that it receives.
func serveCountingWrites(t *testing.T, probe http.HandlerFunc) (url string, writes *atomic.Int32) {
	writes = new(atomic.Int32)
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == api.PathReadyz {
			probe(w, r)
			return
		}
		writes.Add(1)
		respondOK(w, r)
	})
	return node.url, writes
}

func TestShortLivedClientWritesToANodeThatWorks(t *testing.T) {
	notReady := failing(api.CodeNoLeader, "")
	for name, test := range map[string]struct {
		nodes []http.HandlerFunc
		want  int // the node that gets the write
		limit time.Duration
	}{
		"first works":   {[]http.HandlerFunc{respondOK, respondOK, respondOK}, 0, 0},
		"one frozen":    {[]http.HandlerFunc{unresponsive, respondOK, respondOK}, 1, localHedgeDelay},
		"two frozen":    {[]http.HandlerFunc{unresponsive, unresponsive, respondOK}, 2, 2 * localHedgeDelay},
		"one isolated":  {[]http.HandlerFunc{notReady, respondOK, respondOK}, 1, 0},
		"none is ready": {[]http.HandlerFunc{unresponsive, notReady, notReady}, 1, probeTimeout},
		"no such path":  {[]http.HandlerFunc{http.NotFound}, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			options := Options{ShortLived: true}
			var writes []*atomic.Int32
			for _, probe := range test.nodes {
				url, count := serveCountingWrites(t, probe)
				options.Addresses = append(options.Addresses, url)
				writes = append(writes, count)
			}
			start := time.Now()
			_, err := Do(t.Context(), clientWith(t, options), TransferLeadership(""))
			if took := time.Since(start); err != nil || took > test.limit {
				t.Errorf("%s: got %v after %s, want success within %s", name, err, took, test.limit)
			}
			for i, count := range writes {
				if got := count.Load(); (got > 0) != (i == test.want) {
					t.Errorf("%s: node %d has got %d writes, want one at node %d only", name, i, got, test.want)
				}
			}
		})
	}
}

func TestShortLivedClientSendsNoWriteToFrozenNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		url, writes := serveCountingWrites(t, unresponsive)
		c := clientWith(t, Options{Addresses: []string{url}, ShortLived: true})
		_, err := Do(t.Context(), c, Deregister("payments", "p1", 0))
		if !errors.Is(err, fault.ErrTimeout) || fault.IsUnknown(err) || writes.Load() > 0 {
			t.Errorf("got %v after %d writes, want a timeout with a known outcome, and none", err, writes.Load())
		}
	})
}

// The next command asks the same node, and must find the write there.
func TestShortLivedClientStaysAtItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := serve(t, respondOK)
		follower := serve(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(api.HeaderLeader, leader.url)
			respondOK(w, r)
		})
		c := clientWith(t, Options{Addresses: []string{follower.url, leader.url}, ShortLived: true})
		_, readErr := Do(t.Context(), c, ListServices(Query{}))
		_, writeErr := Do(t.Context(), c, Deregister("payments", "p1", 0))
		if err := errors.Join(readErr, writeErr); err != nil || follower.asked.Load() != 2 || leader.asked.Load() > 0 {
			t.Errorf("got %v, with %d requests to the follower and %d to the leader; want 2 and none",
				err, follower.asked.Load(), leader.asked.Load())
		}
	})
}
