package testcluster

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// timeout limits how long the functions of this package wait.
// It is long, because tests also run with the race detector on busy machines.
const timeout = 30 * time.Second

// Response is an HTTP response whose body has been read.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// Decode decodes the JSON body.
func (r Response) Decode(into any) error {
	if err := json.Unmarshal(r.Body, into); err != nil {
		return fmt.Errorf("%w in %q", err, r.Body)
	}
	return nil
}

// Index returns the header Muster-Index.
func (r Response) Index() string { return r.Header.Get("Muster-Index") }

// Get sends a GET request. The error is nil for every response, even if its status is not 200.
func Get(ctx context.Context, url string) (Response, error) { return Do(ctx, http.MethodGet, url, "") }

// Do sends a request with a JSON body, which may be empty. Its error is like that of [Get].
func Do(ctx context.Context, method, url, body string) (Response, error) {
	return DoWithToken(ctx, "", method, url, body)
}

// DoWithToken is like [Do] with the secret of a token, unless that is empty.
func DoWithToken(ctx context.Context, token, method, url, body string) (Response, error) {
	request, err := newRequest(ctx, method, url, body)
	if err != nil {
		return Response{}, err
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	return Send(request)
}

func newRequest(ctx context.Context, method, url, body string) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err == nil && body != "" {
		request.Header.Set("Content-Type", "application/json")
	}
	return request, err
}

// Transport opens a connection for each request, so that none finds a connection to an earlier process.
// See also [Secure].
type Transport struct{}

// RoundTrip implements [http.RoundTripper].
func (Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	config, err := tlsFor(request)
	if err != nil {
		return nil, err
	}
	return (&http.Transport{DisableKeepAlives: true, TLSClientConfig: config}).RoundTrip(request)
}

// Send sends a request. Its error is like that of [Get].
func Send(request *http.Request) (Response, error) {
	response, err := (&http.Client{Transport: Transport{}}).Do(request)
	if err != nil {
		return Response{}, err
	}
	b, err := io.ReadAll(response.Body)
	return Response{response.StatusCode, response.Header, b}, errors.Join(err, response.Body.Close())
}

// IsDialError reports whether a request was never sent, because no connection could be opened.
func IsDialError(err error) bool {
	dial, ok := errors.AsType[*net.OpError](err)
	return ok && dial.Op == "dial"
}

// Poll calls try until it returns nil. If ctx ends first, Poll returns the last error.
func Poll(ctx context.Context, try func(context.Context) error) error {
	for {
		tryCtx, cancel := context.WithTimeout(ctx, 2*time.Second)
		err := try(tryCtx)
		cancel()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// pollOrFail is [Poll] with the timeout of this package. It fails the test with the last error.
func pollOrFail(t testing.TB, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if err := Poll(ctx, try); err != nil {
		t.Fatal(err)
	}
}

// NodeStatus returns what the node with a base URL reports about itself.
func NodeStatus(ctx context.Context, node string) (api.Self, error) {
	var s api.Self
	response, err := Get(ctx, node+api.PathSelf)
	if err == nil {
		err = response.Decode(&s)
	}
	return s, err
}

// Instances returns all instances of a service, whatever their status, with a linearizable read at the node with a base
// URL.
func Instances(ctx context.Context, node, service string) ([]*registry.Instance, error) {
	response, err := Get(ctx, node+"/v1/services/"+service+"?consistency=linearizable&status=any")
	if err != nil {
		return nil, err
	}
	if response.Status != http.StatusOK {
		return nil, fmt.Errorf("discover %s: %d %s", service, response.Status, response.Body)
	}
	var found api.DiscoverResponse
	err = response.Decode(&found)
	return found.Instances, err
}

// Batch sends JSON operations to a node, in as many batches as necessary. It fails the test if one is not applied.
func Batch(t testing.TB, node string, operations []string) {
	t.Helper()
	for batch := range slices.Chunk(operations, api.MaxOperations) {
		request, err := newRequest(t.Context(), http.MethodPost, node+api.PathBatch,
			`{"operations": [`+strings.Join(batch, ",")+`]}`)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set(api.HeaderIdempotencyKey, rand.Text()) // lets the node retry if the leader changes
		response, err := Send(request)
		if err != nil || response.Status != http.StatusOK {
			t.Fatalf("batch: %d %s %v", response.Status, response.Body, err)
		}
	}
}

// AwaitWrites waits until the nodes with these base URLs have applied all writes that were acknowledged before. Without
// it, a plain read at a follower may miss a write, even one that the same follower has acknowledged.
func AwaitWrites(t testing.TB, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		pollOrFail(t, func(ctx context.Context) error {
			response, err := Get(ctx, node+"/v1/services?consistency=linearizable")
			if err == nil && response.Status != http.StatusOK {
				err = fmt.Errorf("linearizable read at %s: %d %s", node, response.Status, response.Body)
			}
			return err
		})
	}
}

// awaitStartRecords waits until all nodes of a new cluster have applied the entries that record their starts. So the
// log stays idle until the test writes to it.
func awaitStartRecords(t testing.TB, nodes []string) {
	t.Helper()
	for _, node := range nodes {
		pollOrFail(t, func(ctx context.Context) error {
			var list api.TransitionList
			response, err := Get(ctx, node+api.PathTransitions)
			if err != nil {
				return err
			}
			if err := response.Decode(&list); err != nil {
				return err
			}
			started := map[string]bool{}
			for _, transition := range list.Transitions {
				if change := transition.Cluster; change != nil && change.Node != "" {
					started[change.Node] = true
				}
			}
			if len(started) < len(nodes) {
				return fmt.Errorf("%s has the starts of only %d nodes", node, len(started))
			}
			return nil
		})
	}
}

// RequireSameState waits until all nodes have applied the same index, and fails the test if their states differ. The
// test must not write meanwhile.
func RequireSameState(t testing.TB, c *Processes) {
	t.Helper()
	pollOrFail(t, func(ctx context.Context) error {
		first, err := NodeStatus(ctx, c.Nodes[0].HTTP)
		if err != nil {
			return err
		}
		for _, p := range c.Nodes[1:] {
			other, err := NodeStatus(ctx, p.HTTP)
			switch {
			case err != nil:
				return err
			case other.AppliedIndex != first.AppliedIndex:
				return fmt.Errorf("%s has applied %d, %s has applied %d", c.Nodes[0].Name, first.AppliedIndex, p.Name,
					other.AppliedIndex)
			case other.StateHash != first.StateHash:
				t.Fatalf("%s and %s have different states at index %d", c.Nodes[0].Name, p.Name, other.AppliedIndex)
			}
		}
		return nil
	})
}
