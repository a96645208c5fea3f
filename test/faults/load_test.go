package faults

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// load writes to a cluster until it is stopped. Each writer registers one version of its instance after the other, on changing
// nodes. So all nodes must show a version between the last acknowledged and the last sent one.
type load struct {
	t       *testing.T
	cluster *testcluster.Processes
	writers []*writer
	cancel  context.CancelFunc
	running sync.WaitGroup
	retries atomic.Int64 // retried writes whose outcome was unknown

	mu         sync.Mutex
	lastAck    time.Time
	longestGap time.Duration // between two acknowledged writes
	unknown    []error       // of writes whose outcome was unknown when the load was stopped
}

type writer struct {
	id                 string
	client             *http.Client
	sent, acknowledged atomic.Int64 // versions
}

func startLoad(t *testing.T, c *testcluster.Processes, writers int) *load {
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{t: t, cluster: c, cancel: cancel, lastAck: time.Now()}
	for i := range writers {
		w := &writer{id: fmt.Sprintf("w%02d", i), client: &http.Client{Transport: &http.Transport{}}}
		l.writers = append(l.writers, w)
		l.running.Go(func() {
			defer w.client.CloseIdleConnections()
			for n := i; ctx.Err() == nil; n++ {
				if err := l.write(ctx, w, n); err != nil {
					t.Errorf("a write of %s failed: %v", w.id, err)
					return
				}
			}
		})
	}
	t.Cleanup(l.stop)
	return l
}

// stop stops the writers and waits for their last writes.
func (l *load) stop() {
	l.cancel()
	l.running.Wait()
}

// write writes the next version, first to the node with a number. If the write was not applied or its outcome is unknown, it
// retries the write on the next node with the same idempotency key. It returns an error if the write must not be retried.
func (l *load) write(ctx context.Context, w *writer, node int) error {
	version := w.sent.Add(1)
	unknown := false
	for ; ; node++ {
		last := ctx.Err() != nil
		err := w.put(l.cluster.Nodes[node%len(l.cluster.Nodes)].HTTP, version)
		if err == nil {
			w.acknowledged.Store(version)
			l.recordAck()
			return nil
		}
		retryable, tryUnknown := outcomeOf(err)
		unknown = unknown || tryUnknown
		if !retryable {
			return err
		}
		if last {
			if unknown {
				l.mu.Lock()
				l.unknown = append(l.unknown, err)
				l.mu.Unlock()
			}
			return nil
		}
		if tryUnknown {
			l.retries.Add(1)
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

func (w *writer) put(node string, version int64) error {
	// The end of the load does not cancel a write, so that its outcome is known.
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	body := fmt.Sprintf(`{"address": "10.0.0.7", "port": 8080, "metadata": {"version": "%d"}}`, version)
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, node+api.PathInstance("load", w.id), strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", api.TypeJSON)
	request.Header.Set(api.HeaderIdempotencyKey, fmt.Sprintf("%s-%d", w.id, version))
	response, err := w.client.Do(request)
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
	return p.Code != "" && (unknown || p.Outcome == api.NotApplied && p.Code.Retryable()), unknown
}

func (l *load) recordAck() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.longestGap = max(l.longestGap, now.Sub(l.lastAck))
	l.lastAck = now
}

func (l *load) acknowledged() (n int64) {
	for _, w := range l.writers {
		n += w.acknowledged.Load()
	}
	return n
}

// await waits until n more writes are acknowledged.
func (l *load) await(n int64) {
	l.t.Helper()
	target := l.acknowledged() + n
	testutil.Eventually(l.t, time.Minute, func() error {
		if n := l.acknowledged(); n < target {
			return fmt.Errorf("%d writes are acknowledged, want %d", n, target)
		}
		return nil
	})
}

// awaitRandomMoment waits until the cluster is busy with writes, and then for a random time.
func (l *load) awaitRandomMoment(random *rand.Rand) {
	l.t.Helper()
	l.await(20)
	time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
}

// verify checks that a node shows all acknowledged writes. The load may go on.
func (l *load) verify(node *testcluster.Process) {
	l.t.Helper()
	acknowledged := map[string]int64{}
	for _, w := range l.writers {
		acknowledged[w.id] = w.acknowledged.Load()
	}
	shown := map[string]int64{}
	for _, i := range discover(l.t, node, "load") {
		shown[i.ID], _ = strconv.ParseInt(i.Metadata["version"], 10, 64)
	}
	for _, w := range l.writers {
		if sent := w.sent.Load(); shown[w.id] < acknowledged[w.id] || shown[w.id] > sent {
			l.t.Fatalf("%s shows version %d of %s; %d was acknowledged and %d sent, want a version in that range",
				node.Name, shown[w.id], w.id, acknowledged[w.id], sent)
		}
	}
}

// stopAndVerify stops the load, and checks that all nodes show all acknowledged writes and have the same state.
func (l *load) stopAndVerify() {
	l.t.Helper()
	l.stop()
	for _, node := range l.cluster.Nodes {
		l.verify(node)
	}
	testcluster.RequireSameState(l.t, l.cluster)
}

func (l *load) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprintf("%d writes acknowledged, %d retried with unknown outcome, at most %s without an acknowledged write",
		l.acknowledged(), l.retries.Load(), l.longestGap.Round(time.Millisecond))
}

// discover returns the instances of a service with a linearizable read. It retries the read for up to a minute.
func discover(t *testing.T, node *testcluster.Process, service string) (instances []*registry.Instance) {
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
