package faults

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

// Clients create instances that must not exist yet. Proxies discard most responses, and leaders are killed. Clients
// then retry the write on the next node with the same idempotency key. If a write was applied twice, the second would
// be rejected or would change the instance.
func TestRetriedWriteIsAppliedOnce(t *testing.T) {
	c := testcluster.StartProcesses(t, 3)
	random := testutil.NewRand(t)
	var discarded atomic.Int64
	var nodes []string
	for _, p := range c.Nodes {
		nodes = append(nodes, discardResponses(t, p.HTTP, random.Uint64(), &discarded))
	}
	want := int64(trials(t, 40)) // retried writes
	kills := want / 20

	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	var created, retried atomic.Int64
	for client := range 8 {
		clients.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				tries, err := create(t.Context(), nodes, fmt.Sprintf("i%d-%d", client, n), client+n)
				if err != nil {
					t.Error(err)
					return
				}
				created.Add(1)
				if tries > 1 {
					retried.Add(1)
				}
			}
		})
	}
	stop := func() {
		cancel()
		clients.Wait()
	}
	t.Cleanup(stop)
	for range kills {
		time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
		leader := c.Leader()
		leader.Kill()
		leader.Start()
		c.AwaitReady()
	}
	testutil.Eventually(t, time.Minute, func() error {
		if n := retried.Load(); n < want {
			return fmt.Errorf("%d writes were retried, want %d", n, want)
		}
		return nil
	})
	stop()
	testcluster.RequireSameState(t, c)
	instances := workload.Discover(t, c.Nodes[0], "retried")
	if len(instances) != int(created.Load()) {
		t.Errorf("there are %d instances, want %d", len(instances), created.Load())
	}
	for _, i := range instances {
		if i.ModifyIndex != i.CreateIndex {
			t.Errorf("%s was created at index %d and changed at %d, want that the write is applied once",
				i.ID, i.CreateIndex, i.ModifyIndex)
		}
	}
	t.Logf("%d instances created, %d of them with retried writes; %d responses discarded, %d leaders killed",
		created.Load(), retried.Load(), discarded.Load(), kills)
}

// create creates an instance, and retries the write on the next node until there is a response.
func create(ctx context.Context, nodes []string, id string, first int) (tries int, err error) {
	key := rand.Text()
	for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
		node := nodes[(first+tries)%len(nodes)]
		tries++
		body := strings.NewReader(`{"address": "10.0.0.7", "port": 8080}`)
		request, err := http.NewRequestWithContext(ctx, http.MethodPut, node+api.PathInstance("retried", id), body)
		if err != nil {
			return tries, err
		}
		request.Header.Set("Content-Type", api.TypeJSON)
		request.Header.Set("If-None-Match", "*")
		request.Header.Set(api.HeaderIdempotencyKey, key)
		response, err := testcluster.Send(request)
		if err != nil || response.Status >= 500 {
			continue
		}
		if response.Status != http.StatusCreated {
			return tries, fmt.Errorf("try %d to create %s: %d %s", tries, id, response.Status, response.Body)
		}
		var i registry.Instance
		if err := response.Decode(&i); err != nil {
			return tries, err
		}
		if index := response.Index(); index != strconv.FormatUint(i.CreateIndex, 10) || i.ModifyIndex != i.CreateIndex {
			return tries, fmt.Errorf("%s was created at index %d and changed at %d; the response has index %s",
				id, i.CreateIndex, i.ModifyIndex, index)
		}
		return tries, nil
	}
	return tries, ctx.Err()
}

// discardResponses starts a proxy for a node that closes the connection instead of sending two of three responses.
func discardResponses(t *testing.T, node string, seed uint64, discarded *atomic.Int64) string {
	t.Helper()
	target, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	var responses atomic.Uint64
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) },
		ModifyResponse: func(*http.Response) error {
			if (responses.Add(1)+seed)%3 != 0 {
				discarded.Add(1)
				panic(http.ErrAbortHandler)
			}
			return nil
		},
		// A client can't distinguish a node that is down from a discarded response.
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	})
	t.Cleanup(proxy.Close)
	return proxy.URL
}
