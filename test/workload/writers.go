package workload

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// Service is the service whose instances [Writers] register.
const Service = "payments"

// Options configure [Writers]. By default, each writer registers one version of its instance after the other.
type Options struct {
	Writers      int
	NewInstances bool          // Each write registers a new instance, so that a later write can't hide a lost one.
	NoKeys       bool          // Writes have no idempotency key.
	Pause        time.Duration // between two writes of a writer
}

// Writers register instances on changing nodes. An error that does not allow a retry fails the test.
type Writers struct {
	*group
	cluster *testcluster.Processes
	options Options

	mu                 sync.Mutex
	nodes              []*testcluster.Process
	sent, acknowledged map[string]int // the last version of each instance
	lastAck            time.Time
	stats              Stats
}

// Stats is a summary of the writes.
type Stats struct {
	Acknowledged int
	Retries      int           // of writes whose outcome was unknown
	LongestWrite time.Duration // with all its tries
	LongestGap   time.Duration // between two acknowledged writes
	Unknown      []error       // of writes whose outcome was unknown when the writers stopped
}

func (s Stats) String() string {
	return fmt.Sprintf(
		"%d writes acknowledged, %d retried with unknown outcome, at most %s without an acknowledged write",
		s.Acknowledged, s.Retries, s.LongestGap.Round(time.Millisecond))
}

// StartWriters starts writers that use the current nodes of a cluster.
func StartWriters(t *testing.T, c *testcluster.Processes, options Options) *Writers {
	w := &Writers{
		group: newGroup(t), cluster: c, options: options, nodes: c.Nodes,
		sent: map[string]int{}, acknowledged: map[string]int{}, lastAck: time.Now(),
	}
	for writer := range options.Writers {
		w.running.Go(func() {
			client := &http.Client{Transport: &http.Transport{}, Timeout: 30 * time.Second}
			defer client.CloseIdleConnections()
			for version := 1; concurrent.Sleep(w.ctx, options.Pause); version++ {
				id := fmt.Sprintf("w%02d", writer)
				if options.NewInstances {
					id += fmt.Sprint("-", version)
				}
				if err := w.write(client, writer+version, id, version); err != nil {
					t.Errorf("a write of %s failed: %v", id, err)
					return
				}
			}
		})
	}
	return w
}

func (w *Writers) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// write sends a write to the node with a number. If the write was not applied or its outcome is unknown, it retries the
// write on the next node with the same idempotency key. It returns an error if the write must not be retried.
func (w *Writers) write(client *http.Client, node int, id string, version int) error {
	w.locked(func() { w.sent[id] = version })
	start, unknown := time.Now(), false
	for ; ; node++ {
		last := w.ctx.Err() != nil
		err := w.put(client, node, id, version)
		if err == nil {
			w.recordAck(id, version, start)
			return nil
		}
		retryable, tryUnknown := outcomeOf(err)
		unknown = unknown || tryUnknown
		if !retryable {
			return err
		}
		if last {
			if unknown {
				w.locked(func() { w.stats.Unknown = append(w.stats.Unknown, err) })
			}
			return nil
		}
		if tryUnknown {
			w.locked(func() { w.stats.Retries++ })
		}
		concurrent.Sleep(w.ctx, 10*time.Millisecond)
	}
}

func (w *Writers) put(client *http.Client, node int, id string, version int) error {
	w.mu.Lock()
	url := w.nodes[node%len(w.nodes)].HTTP + api.PathInstance(Service, id)
	w.mu.Unlock()
	body := fmt.Sprintf(`{"address": "10.0.0.7", "port": 8080, "metadata": {"version": "%d"}}`, version)
	request, err := http.NewRequestWithContext(context.Background(), http.MethodPut, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", api.TypeJSON)
	if !w.options.NoKeys {
		request.Header.Set(api.HeaderIdempotencyKey, fmt.Sprintf("%s-%d", id, version))
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	content, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode < 300 {
		return err
	}
	return api.ParseProblem(response.StatusCode, content)
}

// outcomeOf reports whether a failed write may be retried, and whether it is unknown if the write was applied.
func outcomeOf(err error) (retryable, unknown bool) {
	p, ok := errors.AsType[*api.Problem](err)
	if !ok { // There was no response.
		return true, !testcluster.IsDialError(err)
	}
	unknown = p.Outcome == api.OutcomeUnknown
	return p.Code != "" && (unknown || (p.Outcome == api.NotApplied && p.Code.Retryable())), unknown
}

func (w *Writers) recordAck(id string, version int, start time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acknowledged[id] = version
	w.stats.Acknowledged++
	w.stats.LongestWrite = max(w.stats.LongestWrite, time.Since(start))
	w.stats.LongestGap = max(w.stats.LongestGap, time.Since(w.lastAck))
	w.lastAck = time.Now()
}

// Use changes the nodes that receive the writes.
func (w *Writers) Use(nodes ...*testcluster.Process) { w.locked(func() { w.nodes = nodes }) }

// Stats returns a summary of the writes so far.
func (w *Writers) Stats() Stats {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.stats
}

// Acknowledged returns the last acknowledged version of each instance, by ID.
func (w *Writers) Acknowledged() map[string]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.acknowledged)
}

// Await waits until n more writes are acknowledged.
func (w *Writers) Await(n int) {
	w.t.Helper()
	want := w.Stats().Acknowledged + n
	testutil.Eventually(w.t, time.Minute, func() error {
		if got := w.Stats().Acknowledged; got < want {
			return fmt.Errorf("%d writes are acknowledged, want %d", got, want)
		}
		return nil
	})
}

// Verify checks that a node shows each instance as healthy, in a version between the last acknowledged and the last
// sent one. The writers may continue meanwhile.
func (w *Writers) Verify(node *testcluster.Process) {
	w.t.Helper()
	acknowledged, shown := w.Acknowledged(), map[string]int{}
	for _, i := range Discover(w.t, node, Service) {
		if i.Status != registry.Healthy {
			w.t.Fatalf("%s shows %s as %s, want that it is healthy", node.Name, i.ID, i.Status)
		}
		shown[i.ID], _ = strconv.Atoi(i.Metadata["version"])
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, sent := range w.sent {
		if shown[id] < acknowledged[id] || shown[id] > sent {
			w.t.Fatalf("%s shows version %d of %s; %d was acknowledged and %d sent, want a version in that range",
				node.Name, shown[id], id, acknowledged[id], sent)
		}
	}
}

// StopAndVerify stops the writers, and checks that all nodes show all acknowledged writes and have the same state.
func (w *Writers) StopAndVerify() {
	w.t.Helper()
	w.Stop()
	for _, node := range w.cluster.Nodes {
		w.Verify(node)
	}
	testcluster.RequireSameState(w.t, w.cluster)
}

// Discover returns the instances of a service with a linearizable read. It retries the read for up to a minute.
func Discover(t *testing.T, node *testcluster.Process, service string) (instances []*registry.Instance) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := testcluster.Poll(ctx, func(ctx context.Context) (err error) {
		instances, err = testcluster.Instances(ctx, node.HTTP, service)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return instances
}
