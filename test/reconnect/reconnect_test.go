package reconnect

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/subprocess"
	"github.com/musterhq/muster/test/testcluster"
)

const roleWorker = "worker"

func TestMain(m *testing.M) {
	if !subprocess.RunRole(map[string]subprocess.Role{roleWorker: runWorker}) {
		testcluster.RunTests(m)
	}
}

// clients are the clients of a cluster, in several worker processes.
type clients struct {
	t       *testing.T
	n       int
	cluster *testcluster.Processes
	workers []*subprocess.Process
}

// clientsPerWorker is limited by the number of files that a process can open.
const clientsPerWorker = 2_500

// startClients starts as many clients as MUSTER_RECONNECT says, and waits until all are registered.
func startClients(t *testing.T) *clients {
	t.Helper()
	c := &clients{t: t, n: int(testutil.EnvNumber(t, "MUSTER_RECONNECT", 200))}
	c.cluster = testcluster.StartProcesses(t, 3)
	for first := 0; first < c.n; first += clientsPerWorker {
		worker := subprocess.Start(t, roleWorker)
		if err := worker.Send(job{c.cluster.URLs(), first, min(clientsPerWorker, c.n-first)}); err != nil {
			t.Fatal(err)
		}
		c.workers = append(c.workers, worker)
	}
	c.receiveStatus()
	return c
}

// await waits until all clients meet a condition, or until its timeout.
func (c *clients) await(condition condition) status {
	c.t.Helper()
	for _, worker := range c.workers {
		if err := worker.Send(condition); err != nil {
			c.t.Fatal(err)
		}
	}
	return c.receiveStatus()
}

func (c *clients) receiveStatus() status {
	c.t.Helper()
	all := status{Reregistered: map[int]int{}}
	for _, worker := range c.workers {
		var s status
		if err := worker.Receive(&s); err != nil {
			c.t.Fatalf("a worker failed: %v", err)
		}
		all.add(s)
	}
	return all
}

// awaitHeartbeats waits until each client has sent a heartbeat.
func (c *clients) awaitHeartbeats() {
	c.t.Helper()
	if s := c.await(condition{HeartbeatAfter: time.Now(), Timeout: 3 * ttl}); s.Waiting > 0 {
		c.t.Errorf("%d clients have sent no heartbeat, want one from each", s.Waiting)
	}
}

// All nodes are killed, and restarted before and after the leases of the clients end. All clients return without a new
// registration, because the registry still has the old ones.
func TestClientsReconnectAfterOutage(t *testing.T) {
	c := startClients(t)
	for _, outage := range []time.Duration{ttl / 3, ttl * 3 / 2} {
		c.awaitHeartbeats()
		for _, p := range c.cluster.Nodes {
			p.Kill()
		}
		time.Sleep(outage)
		start := time.Now()
		for _, p := range c.cluster.Nodes {
			p.Start()
		}
		c.cluster.AwaitReady()
		c.verifyReconnected(fmt.Sprintf("all nodes down for %s", outage), start, 0)
	}
}

// All instances are deleted, as by a restore of an old snapshot. Each client registers its instance once more.
func TestClientsRegisterAgainAfterDataLoss(t *testing.T) {
	c := startClients(t)
	c.awaitHeartbeats()
	var operations []string
	for n := range c.n {
		operations = append(operations,
			fmt.Sprintf(`{"deregister": {"service": %q, "id": %q}}`, service, instanceID(n)))
	}
	start := time.Now()
	// One after the other, the last batches would wait behind the registrations of the first clients.
	concurrent.ForEach(slices.Collect(slices.Chunk(operations, api.MaxOperations)), func(batch []string) {
		t.Run("delete", func(t *testing.T) { testcluster.Batch(t, c.cluster.Nodes[0].HTTP, batch) })
	})
	c.verifyReconnected("all instances deleted", start, 1)
}

// verifyReconnected waits until all clients have sent a heartbeat. It checks that each was registered again a number of
// times, that all nodes show all instances as healthy, and that no node has failed.
func (c *clients) verifyReconnected(fault string, start time.Time, reregistered int) {
	c.t.Helper()
	ready := time.Now()
	s := c.await(condition{HeartbeatAfter: ready, Reregistered: reregistered, Timeout: 4*ttl + time.Minute})
	if s.Waiting > 0 {
		c.t.Errorf("%d clients have not reconnected", s.Waiting)
	}
	if len(s.Rejected) > 0 {
		c.t.Errorf("%d clients were rejected, the first with: %s", len(s.Rejected), s.Rejected[0])
	}
	if s.Reregistered[reregistered] != c.n {
		c.t.Errorf("clients by the number of repeated registrations: %v; want %d for all %d", s.Reregistered,
			reregistered, c.n)
	}

	if reregistered > 0 {
		// A registration also sets LastHeartbeat. But if it was a retry after a lost response, it has renewed no lease.
		c.awaitHeartbeats()
	}

	var memory []string
	for _, p := range c.cluster.Nodes {
		if !p.Running() {
			c.t.Errorf("%s has exited, want that it runs", p.Name)
			continue
		}
		memory = append(memory, maxMemory(p))
		instances, err := testcluster.Instances(c.t.Context(), p.HTTP, service)
		if err != nil {
			c.t.Errorf("%s: %v", p.Name, err)
			continue
		}
		healthy := map[string]bool{}
		for _, i := range instances {
			if i.Status == registry.Healthy {
				healthy[i.ID] = true
			}
		}
		if len(instances) != c.n || len(healthy) != c.n {
			c.t.Errorf("%s shows %d instances, %d of them healthy; want %d", p.Name, len(instances), len(healthy), c.n)
		}
	}
	c.t.Logf("%s: ready after %s, all %d clients reconnected %s later; maximum memory of the nodes: %v", fault,
		ready.Sub(start).Round(time.Millisecond), c.n, s.LastHeartbeat.Sub(ready).Round(time.Millisecond), memory)
}

// maxMemory returns the most memory that a node has used since its start.
func maxMemory(p *testcluster.Process) string {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
	if match := regexp.MustCompile(`VmHWM:\s*(.*)`).FindSubmatch(text); err == nil && match != nil {
		return string(match[1])
	}
	return "unknown"
}
