package client

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// switchTime is enough for a client to switch to another cluster, and to wait for its registrations.
const switchTime = 90 * time.Second

func TestCallsContinueAfterARestartWithEmptyDisks(t *testing.T) {
	for name, newCaller := range callersInMemory {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				old, empty := newCluster(t, "C1"), newCluster(t, "C2")
				registerInMemory(t, old)
				n := startNode(t, old)
				call := newCaller(t, newClient(t, nil, n))
				wantSuccess := func(pause time.Duration) {
					t.Helper()
					time.Sleep(pause)
					if err := call(); err != nil {
						t.Fatal(err)
					}
				}
				wantSuccess(0)
				n.join(empty)
				for range switchTime / time.Second {
					wantSuccess(time.Second)
				}
				wantSuccess(35 * time.Minute) // Each of the callers has ended its watch by then.

				empty.put("payments", "p2", registry.Healthy)
				empty.remove("payments", "p2")
				time.Sleep(time.Second)
				if err := call(); err == nil {
					t.Error("the call has succeeded, want that the new cluster's answer removes the instance")
				}
			})
		})
	}
}

// replacement is a caller of payments whose cluster gets replaced. The first cluster has the instance "manual"
// without a lease, and a policy with one retry.
type replacement struct {
	*testing.T
	first  *testCluster
	node   *testNode
	caller *Client
	file   string
	log    testutil.LogBuffer
}

func testReplacement(t *testing.T, name string, test func(r *replacement)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := &replacement{T: t, first: newCluster(t, ownCluster), file: filepath.Join(t.TempDir(), "cache")}
			r.first.put("payments", "manual", registry.Healthy)
			r.setPolicy(r.first, 1)
			r.node = startNode(t, r.first)
			r.startCaller()
			r.want("manual")
			test(r)
		})
	})
}

// startCaller starts or restarts the caller.
func (r *replacement) startCaller() {
	if r.caller != nil {
		_ = r.caller.Close()
	}
	r.caller = newClient(r.T, func(c *Config) {
		c.CacheFile = r.file
		c.Logger = slog.New(slog.NewTextHandler(&r.log, nil))
		c.Linger = 10 * time.Minute
	}, r.node)
}

func (r *replacement) switchTo(cluster *testCluster) *testCluster {
	r.node.join(cluster)
	time.Sleep(switchTime)
	return cluster
}

func (r *replacement) setPolicy(cluster *testCluster, retries int) {
	policy := registry.Policy{Service: "payments", Retries: &retries}
	_, _, err := cluster.leader.Node.ChangePolicy(r.Context(), node.Caller{}, fsm.PolicyChange{Policy: policy}, 0)
	if err != nil {
		r.Fatal(err)
	}
}

// want checks the instances after the stream had time to deliver them.
func (r *replacement) want(ids ...string) {
	r.Helper()
	_, _ = r.caller.Discover(r.Context(), "payments")
	time.Sleep(10 * time.Second)
	wantDiscovered(r.T, r.caller, ids...)
}

// wantPolicy checks the retries of the policy; 0 stands for no policy.
func (r *replacement) wantPolicy(retries int) {
	r.Helper()
	time.Sleep(time.Second)
	got := 0
	if policy := r.caller.cache.get("payments").policy.decoded; policy != nil {
		got = *policy.Retries
	}
	if got != retries {
		r.Fatalf("got the policy with %d retries, want %d", got, retries)
	}
}

func (r *replacement) wantLogged(text string, want int) {
	r.Helper()
	if got := strings.Count(r.log.String(), text); got != want {
		r.Errorf("logged %q %d times, want %d:\n%s", text, got, want, &r.log)
	}
}

func TestInstancesWithoutALeaseAreKept(t *testing.T) {
	testReplacement(t, "until the service is registered", func(r *replacement) {
		owner := newClient(r.T, nil, r.node)
		mustRegister(r.T, owner, payments("leased"))
		_ = owner.Close()
		r.want("leased", "manual")
		empty := r.switchTo(newCluster(r.T, "C2"))
		r.want("manual")
		age, _ := r.caller.Age("payments")
		if err := r.caller.CacheError("payments"); !errors.Is(err, ErrUnreachable) || age < switchTime {
			r.Errorf("got %v and the age %s, want that the instances count as stale since the switch", err, age)
		}

		// The stream continues at its position, with a checksum that must not include the kept instance.
		empty.put("orders", "o1", registry.Healthy)
		r.node.CloseClientConnections()
		r.want("manual")

		empty.put("payments", "new", registry.Healthy)
		r.want("new")
		r.wantPolicy(0)
		if err := r.caller.CacheError("payments"); err != nil {
			r.Error(err)
		}
		empty.remove("payments", "new")
		r.want()
		r.wantLogged("restored from older data", 0)
		r.wantLogged(`WARN msg="keeping cached instances`, 1)
		r.wantLogged(`INFO msg="no longer keeping`, 1)
	})
	testReplacement(t, "without reopening the watch", func(r *replacement) {
		empty := r.switchTo(newCluster(r.T, "C2"))
		empty.put("orders", "o1", registry.Healthy)
		r.caller.Revalidate("payments")
		_, _ = r.caller.DiscoverWith(r.Context(), "payments")
		before := len(r.node.requests())
		r.want("manual")
		if requests := strings.Join(r.node.requests()[before:], " "); strings.Contains(requests, api.PathWatch+"?") {
			r.Errorf("got the requests %s, want no new watch", requests)
		}
	})
	testReplacement(t, "with their policy, until there is a new one", func(r *replacement) {
		empty := r.switchTo(newCluster(r.T, "C2"))
		r.wantPolicy(1)
		r.setPolicy(empty, 2)
		r.wantPolicy(2)
		empty.put("orders", "o1", registry.Healthy)
		r.startCaller()
		r.want("manual")
	})
	testReplacement(t, "by a caller that restarts", func(r *replacement) {
		_ = r.caller.Close()
		empty := r.switchTo(newCluster(r.T, "C2"))
		for range 2 { // The second time, the file has the position of the new cluster.
			r.startCaller()
			r.want("manual")
			r.wantPolicy(1)
		}
		empty.put("payments", "new", registry.Healthy)
		r.startCaller()
		r.want("new")
	})
	testReplacement(t, "if the service was not in use during the switch", func(r *replacement) {
		time.Sleep(15 * time.Minute)
		r.node.join(newCluster(r.T, "C2"))
		_, _ = r.caller.Discover(r.Context(), "orders")
		time.Sleep(switchTime)
		r.startCaller()
		r.want("manual")
	})
	testReplacement(t, "after a second switch, but not by their own cluster", func(r *replacement) {
		r.switchTo(newCluster(r.T, "C2"))
		r.switchTo(newCluster(r.T, "C3"))
		r.want("manual")
		r.first.remove("payments", "manual")
		r.switchTo(r.first)
		r.want()
	})
}

func TestDeregisteredInstancesAreNotKept(t *testing.T) {
	testReplacement(t, "while the caller was away", func(r *replacement) {
		empty := r.switchTo(newCluster(r.T, "C2"))
		_ = r.caller.Close()
		empty.put("payments", "manual", registry.Healthy)
		empty.remove("payments", "manual")
		empty.put("orders", "o1", registry.Healthy)
		r.startCaller()
		r.want()
	})
	testReplacement(t, "in a recovered cluster", func(r *replacement) {
		r.switchTo(newCluster(r.T, api.RecoveredClusterID(ownCluster)))
		r.want()
	})
}
