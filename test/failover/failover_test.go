// Package failover has the short chaos test of make test. It needs no privileges, and runs on Linux and macOS.
package failover

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

func TestMain(m *testing.M) { testcluster.RunTests(m) }

const (
	service = "failover"
	timeout = time.Minute
)

// Clients write to all three processes while the leader is killed with SIGKILL and restarted.
func TestKilledLeaderLosesNoAcknowledgedWrite(t *testing.T) {
	c := testcluster.StartProcesses(t, 3)
	w := startWriters(t, c.URLs())
	w.await(100)
	leader := c.Leader()
	leader.Kill()
	w.await(100)
	leader.Start()
	c.AwaitReady()
	w.await(100)
	w.stop()

	for _, node := range c.Nodes {
		stored := map[string]bool{}
		testutil.Eventually(t, timeout, func() error {
			instances, err := testcluster.Instances(t.Context(), node.HTTP, service)
			for _, instance := range instances {
				stored[instance.ID] = true
			}
			return err
		})
		if lost := slices.DeleteFunc(w.acknowledged(), func(id string) bool { return stored[id] }); len(lost) > 0 {
			t.Errorf("%s lacks the instances %v, want all that were acknowledged", node.Name, lost)
		}
	}
	testcluster.RequireSameState(t, c)
	t.Logf("killed the leader %s; %d writes were acknowledged", leader.Name, len(w.acknowledged()))
}

// writers register a new instance with each write, so that a later write can't hide a lost one.
type writers struct {
	t       *testing.T
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu  sync.Mutex
	ids []string // of acknowledged writes
}

// startWriters starts two writers for each node.
func startWriters(t *testing.T, nodes []string) *writers {
	ctx, cancel := context.WithCancel(t.Context())
	w := &writers{t: t, cancel: cancel}
	for i, node := range slices.Repeat(nodes, 2) {
		w.running.Go(func() {
			pace := time.Tick(10 * time.Millisecond) // Each write opens a connection, and the number of ports is limited.
			for n := 0; ctx.Err() == nil; n++ {
				w.register(ctx, node, fmt.Sprintf("w%d-%d", i, n))
				<-pace
			}
		})
	}
	t.Cleanup(w.stop)
	return w
}

func (w *writers) register(ctx context.Context, node, id string) {
	response, err := testcluster.Do(ctx, http.MethodPut, node+api.PathInstance(service, id), `{"address": "10.0.0.7", "port": 8080}`)
	if err != nil || response.Status >= 300 {
		return // The cluster promises nothing about this write.
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ids = append(w.ids, id)
}

func (w *writers) acknowledged() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.ids)
}

// await waits until n more writes are acknowledged.
func (w *writers) await(n int) {
	w.t.Helper()
	want := len(w.acknowledged()) + n
	testutil.Eventually(w.t, timeout, func() error {
		if got := len(w.acknowledged()); got < want {
			return fmt.Errorf("%d writes are acknowledged, want %d", got, want)
		}
		return nil
	})
}

func (w *writers) stop() {
	w.cancel()
	w.running.Wait()
}
