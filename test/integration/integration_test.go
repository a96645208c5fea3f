// Package integration tests clusters with real sockets and disks through the HTTP API, the command
// line and the SDK. Most tests start and kill server processes. Timing-sensitive tests do not run
// in parallel with other tests.
package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/subprocess"
	"github.com/musterhq/muster/test/testcluster"
)

func TestMain(m *testing.M) {
	if settings := os.Getenv(floodVariable); settings != "" {
		runFlood(settings)
		return
	}
	if subprocess.RunRole(map[string]subprocess.Role{"listenOnRequest": listenOnRequest}) {
		return
	}
	testcluster.RunTests(m)
}

// waitFor calls check until it returns nil, and returns how long that took. It fails the test after a minute, because
// the machine may be busy. Where the time matters, the test must check it.
func waitFor(t testing.TB, check func(ctx context.Context) error) time.Duration {
	t.Helper()
	start := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := testcluster.Poll(ctx, check); err != nil {
		t.Fatal(err)
	}
	return time.Since(start)
}

func clientOf(node string) (*apiclient.Client, error) {
	return apiclient.NewWith(apiclient.Options{
		Addresses: []string{node}, Transport: testcluster.Transport{}, Timeout: time.Minute,
	})
}

// call sends a call to one node.
func call[T any](ctx context.Context, node string, c apiclient.Call[T]) (apiclient.Response[T], error) {
	client, err := clientOf(node)
	if err != nil {
		return apiclient.Response[T]{}, err
	}
	return apiclient.Do(ctx, client, c)
}

// mustCall sends a call to one node, and fails the test if it fails.
func mustCall[T any](t testing.TB, node string, c apiclient.Call[T]) apiclient.Response[T] {
	t.Helper()
	response, err := call(t.Context(), node, c)
	if err != nil {
		t.Fatalf("%s: %v", node, err)
	}
	return response
}

// retry sends a call to one node until it succeeds. It fails the test after a minute.
func retry[T any](t testing.TB, node string, c apiclient.Call[T]) apiclient.Response[T] {
	t.Helper()
	client, err := clientOf(node)
	if err != nil {
		t.Fatal(err)
	}
	response, err := apiclient.Retry(t.Context(), client, c)
	if err != nil {
		t.Fatalf("%s: %v", node, err)
	}
	return response
}

func instance(service, id string) registry.Instance {
	return registry.Instance{Service: service, ID: id, Address: "10.0.0.7", Port: 8080}
}

// register registers an instance on a node, and returns the index of the write.
func register(t testing.TB, node, service, id string) uint64 {
	t.Helper()
	return mustCall(t, node, apiclient.Register(instance(service, id))).Index
}

// discover returns the ids of the healthy instances that a node returns after it has applied an index.
func discover(t testing.TB, node, service string, minIndex uint64) (ids []string) {
	t.Helper()
	var found api.DiscoverResponse
	response := get(t, fmt.Sprintf("%s%s?min_index=%d", node, api.PathService(service), minIndex))
	if err := response.Decode(&found); err != nil || response.Status != http.StatusOK {
		t.Fatalf("discover %s on %s: %d %s, want 200", service, node, response.Status, response.Body)
	}
	for _, i := range found.Instances {
		ids = append(ids, i.ID)
	}
	return ids
}

// get returns the response of any status.
func get(t testing.TB, url string) testcluster.Response {
	t.Helper()
	response, err := testcluster.Get(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// instanceStatus returns the status of an instance on a node, or an empty one if the instance does not exist.
func instanceStatus(t testing.TB, node, service, id string) registry.Status {
	t.Helper()
	response := get(t, node+api.PathInstance(service, id))
	if response.Status == http.StatusNotFound {
		return ""
	}
	var i registry.Instance
	if err := response.Decode(&i); err != nil {
		t.Fatal(err)
	}
	return i.Status
}

// waitForStatus waits until all nodes show a status of an instance.
func waitForStatus(t testing.TB, nodes []*testcluster.Process, service, id string, want registry.Status) {
	t.Helper()
	waitFor(t, func(context.Context) error {
		for _, p := range nodes {
			if status := instanceStatus(t, p.HTTP, service, id); status != want {
				return fmt.Errorf("%s shows %s as %q, want %q", p.Name, id, status, want)
			}
		}
		return nil
	})
}

// requireCode checks that a node has refused a call with a code. A write must not have been applied.
func requireCode(t testing.TB, err error, code api.Code) {
	t.Helper()
	problem, ok := errors.AsType[*api.Problem](err)
	if !ok || problem.Code != code || problem.Outcome == api.OutcomeUnknown {
		t.Fatalf("got error %#v, want %s", err, code)
	}
}

// muster runs the binary, and returns everything that it has printed.
func muster(t testing.TB, args ...string) (output string, err error) {
	t.Helper()
	b, err := exec.CommandContext(t.Context(), testcluster.Binary(t), args...).CombinedOutput()
	return string(b), err
}

// mustMuster runs the binary, and fails the test if the exit status is not 0.
func mustMuster(t testing.TB, args ...string) string {
	t.Helper()
	output, err := muster(t, args...)
	if err != nil {
		t.Fatalf("muster %s: %v\n%s", strings.Join(args, " "), err, output)
	}
	return output
}

// requireInstances checks that a linearizable read on a node returns instances of the service payments.
func requireInstances(t testing.TB, node string, want []string) {
	t.Helper()
	ids := map[string]bool{}
	for _, i := range retry(t, node,
		apiclient.Discover("payments", apiclient.Query{Linearizable: true})).Body.Instances {
		ids[i.ID] = true
	}
	for _, id := range want {
		if !ids[id] {
			t.Fatalf("%s does not have the acknowledged instance %s", node, id)
		}
	}
}
