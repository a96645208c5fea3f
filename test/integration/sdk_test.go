package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

func newClient(t testing.TB, config client.Config, nodes ...*testcluster.Process) *client.Client {
	t.Helper()
	for _, p := range nodes {
		config.Addrs = append(config.Addrs, p.HTTP)
	}
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// watch watches a service through the SDK.
type watch struct {
	name string

	mu   sync.Mutex // While it is locked, the consumer of the SDK handles no changes.
	last registry.Snapshot
	ids  []string // in the last snapshot; nil before the first
}

// startWatch starts a watch, and fails the test if the watch goes back in time.
func startWatch(t *testing.T, c *client.Client, name, service string) *watch {
	w := &watch{name: name}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for s, err := range c.Watch(ctx, service) {
			switch {
			case errors.Is(err, client.ErrClusterReset):
				t.Errorf("watch %s: %v, want the same history", name, err)
			case err != nil:
				t.Logf("watch %s: %v", name, err)
			default:
				w.handle(t, s)
			}
		}
	})
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return w
}

func (w *watch) handle(t *testing.T, s registry.Snapshot) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s.Index < w.last.Index {
		t.Errorf("watch %s went back from index %d to %d", w.name, w.last.Index, s.Index)
	}
	w.last, w.ids = s, []string{}
	for _, i := range s.Instances {
		w.ids = append(w.ids, i.ID)
	}
}

func (w *watch) known() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ids
}

// waitForWatches waits until all watches show exactly these instances.
func waitForWatches(t *testing.T, watches []*watch, want ...string) {
	t.Helper()
	waitFor(t, func(context.Context) error {
		for _, w := range watches {
			if ids := w.known(); ids == nil || !slices.Equal(ids, want) {
				return fmt.Errorf("watch %s shows %v, want %v", w.name, ids, want)
			}
		}
		return nil
	})
}

func TestSDKReadsWhileNodesAreKilled(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	register(t, c.Nodes[0].HTTP, "payments", "p0")
	ids := []string{"p0"}
	var clients []*client.Client
	var watches []*watch
	for _, p := range c.Nodes {
		k := newClient(t, client.Config{}, p) // It must discover the other nodes.
		if _, err := k.DiscoverWith(t.Context(), "payments", client.Linearizable()); err != nil {
			t.Fatal(err)
		}
		clients, watches = append(clients, k), append(watches, startWatch(t, k, p.Name, "payments"))
	}
	requireDiscovery := func(atLeast int) {
		t.Helper()
		for n, k := range clients {
			if found, err := k.Discover(t.Context(), "payments"); err != nil || len(found) < atLeast {
				t.Errorf("client %d discovers %d instances, want at least %d, error %v", n, len(found), atLeast, err)
			}
		}
	}
	waitForWatches(t, watches, ids...)
	time.Sleep(2 * time.Second) // The clients ask for the other nodes.
	for _, victim := range []*testcluster.Process{c.Leader(), c.Nodes[1], c.Nodes[2]} {
		victim.Kill()
		for range 5 {
			id := fmt.Sprintf("p%02d", len(ids))
			retry(t, c.Others(victim)[0].HTTP, apiclient.Register(instance("payments", id)))
			ids = append(ids, id)
			requireDiscovery(1)
		}
		victim.Start()
		c.AwaitReady()
	}
	waitForWatches(t, watches, ids...)
	for _, p := range c.Nodes {
		p.Kill()
	}
	requireDiscovery(len(ids))
	for n, k := range clients {
		if _, ok := k.Age("payments"); !ok {
			t.Errorf("client %d does not know the age of its data", n)
		}
	}
}

// countRegistrations counts the calls of a client that are neither reads nor heartbeats.
type countRegistrations struct {
	next  *http.Transport
	count atomic.Int64
}

func (c *countRegistrations) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet && !strings.HasSuffix(r.URL.Path, "/heartbeats") {
		c.count.Add(1)
	}
	return c.next.RoundTrip(r)
}

func TestRegistrationsSurviveOutages(t *testing.T) { registerDuringOutages(t, 6*time.Second) }

func BenchmarkRecoveryOfRegistrations(b *testing.B) {
	const ttl, interval = 6 * time.Second, 2 * time.Second
	for b.Loop() {
		failover, restart, repair := registerDuringOutages(b, ttl)
		reportLatency(b, "failover", failover, 10*time.Second)
		reportLatency(b, "restart", restart, 2*interval)
		reportLatency(b, "repair", repair, interval+time.Second)
	}
}

// registerDuringOutages returns how long heartbeats took to continue after the leader was killed and after all nodes
// had restarted, and how long the client took to register changed instances again.
func registerDuringOutages(t testing.TB, ttl time.Duration) (failover, restart, repair time.Duration) {
	const count = 200
	c := testcluster.StartProcesses(t, 3)
	transport := &countRegistrations{next: &http.Transport{}}
	defer transport.next.CloseIdleConnections()
	k := newClient(t, client.Config{Transport: transport}, c.Nodes...)
	var all []*client.Registration
	for n := range count {
		r, err := k.Register(t.Context(), instance("payments", fmt.Sprint("p", n)), client.WithTTL(ttl),
			client.InBackground())
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, r)
	}
	waitForHeartbeats := func(since time.Time) time.Duration {
		t.Helper()
		return waitFor(t, func(context.Context) error {
			for _, r := range all {
				if s := r.Status(); s.State != client.Registered || s.LastHeartbeat.Before(since) {
					return fmt.Errorf("the state of %s is %v, its last heartbeat was at %s", r.Instance().ID, s.State,
						s.LastHeartbeat)
				}
			}
			return nil
		})
	}
	waitForHeartbeats(time.Now())
	calls := transport.count.Load()
	const maxHedged = count / 4 // A slow write is also sent to another node.
	if calls > count+maxHedged {
		t.Errorf("%d calls for %d registrations, want about one for each", calls, count)
	}

	leader := c.Leader()
	leader.Kill()
	failover = waitForHeartbeats(time.Now())
	leader.Start()
	c.AwaitReady()
	for _, p := range c.Nodes {
		p.Kill()
	}
	time.Sleep(2 * ttl)
	for _, p := range c.Nodes {
		p.Start()
	}
	c.AwaitReady()
	restart = waitForHeartbeats(time.Now())
	if ids := discover(t, c.Nodes[0].HTTP, "payments", 0); len(ids) != count {
		t.Errorf("%d instances are healthy, want %d", len(ids), count)
	}
	if again := transport.count.Load() - calls; again > 0 {
		t.Errorf("the client registered instances again that the registry had not lost, in %d calls", again)
	}

	mustCall(t, c.Nodes[1].HTTP, apiclient.Deregister("payments", "p7", 0))
	other := instance("payments", "p8")
	other.Address = "10.9.9.9"
	mustCall(t, c.Nodes[1].HTTP, apiclient.Register(other))
	repair = waitFor(t, func(context.Context) error {
		p7, p8 := all[7].Status(), all[8].Status()
		if p7.Reregistered != 1 || !errors.Is(p8.Reason, client.ErrOverwritten) {
			return fmt.Errorf("p7 is %+v, p8 is %+v", p7, p8)
		}
		return nil
	})
	return failover, restart, repair
}

func TestRegisterAndCloseDuringLeaderFailure(t *testing.T) {
	t.Parallel()
	const count = 20
	c := testcluster.StartProcesses(t, 3)
	k := newClient(t, client.Config{}, c.Nodes...)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	leader := c.Leader()
	killed := make(chan struct{})
	var running sync.WaitGroup
	for n := range count {
		running.Go(func() {
			if n >= count/2 {
				<-killed
			}
			r, err := k.Register(ctx, instance("payments", fmt.Sprintf("p%02d", n)), client.WithTTL(time.Minute))
			if err != nil {
				t.Error(err)
				return
			}
			if i := r.Instance(); !r.Status().Created || i.CreateIndex != i.ModifyIndex {
				t.Errorf("%s was registered more than once: %+v", i.ID, i)
			}
			if n%2 == 1 {
				<-killed
				if err := r.Close(ctx); err != nil {
					t.Error(err)
				}
			}
		})
	}
	waitFor(t, func(context.Context) error {
		if status := instanceStatus(t, leader.HTTP, "payments", "p00"); status == "" {
			return errors.New("p00 is not registered")
		}
		return nil
	})
	leader.Kill()
	close(killed)
	running.Wait()
	found, err := k.DiscoverWith(ctx, "payments", client.Linearizable())
	if err != nil || len(found) != count/2 {
		t.Errorf("%d instances are registered, want %d, error %v", len(found), count/2, err)
	}
	for _, i := range found {
		if strings.ContainsAny(i.ID[2:], "13579") {
			t.Errorf("%s is registered after Close", i.ID)
		}
	}
}

func TestListedReadReplicaGetsItsShareOfWatches(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 1)
	voter, listed, unlisted := c.Nodes[0], c.Add("--nonvoter"), c.Add("--nonvoter")
	c.AwaitReady()
	const clients = 100
	for range clients {
		_, err := newClient(t, client.Config{}, voter, listed).Discover(t.Context(), "payments")
		if !errors.Is(err, registry.ErrServiceNotFound) {
			t.Fatal(err)
		}
	}
	// The mean is 50, with a standard deviation of 5.
	if got := sumOfMetric(t, listed, "muster_watch_streams"); got < 20 || got > 80 {
		t.Errorf("the listed replica has %g of %d watches, want about half", got, clients)
	}
	if got := sumOfMetric(t, unlisted, "muster_watch_streams"); got > 0 {
		t.Errorf("a replica that is not listed has %g watches, want none", got)
	}
}
