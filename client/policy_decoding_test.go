package client

import (
	"encoding/json"
	"errors"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// setRetries sets the policy of payments. 0 deletes it.
func (c *testCluster) setRetries(n int) {
	change := fsm.PolicyChange{Policy: registry.Policy{Service: "payments", Retries: &n}, Delete: n == 0}
	if _, _, err := c.leader.Node.ChangePolicy(c.t.Context(), node.Caller{}, change, 0); err != nil &&
		!errors.Is(err, registry.ErrPolicyNotFound) {
		c.t.Fatal(err)
	}
}

func (c *testCluster) requirePolicyIn(client *Client) {
	c.t.Helper()
	want := c.state().Policy("payments")
	for snapshot, err := range watchUntilBreak(c.t, client, "payments") {
		if err != nil || !reflect.DeepEqual(snapshot.Policy, want) {
			c.t.Fatalf("got %+v and the error %v, want %+v", snapshot.Policy, err, want)
		}
		break
	}
}

// Policies and instances come and go, also while the client has no connection.
func TestClientEndsWithTheLatestPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, random := newCluster(t, "C1"), rand.New(rand.NewPCG(1, 1))
		cluster.setRetries(1)
		n := startNode(t, cluster)
		c := newClient(t, nil, n)
		_, _ = c.Discover(t.Context(), "payments")
		for range 200 {
			if random.IntN(2) == 0 {
				n.CloseClientConnections()
			}
			for range 1 + random.IntN(4) {
				switch id := []string{"p1", "p2"}[random.IntN(2)]; random.IntN(4) {
				case 0:
					cluster.setRetries(random.IntN(3))
				case 1:
					cluster.put("payments", id, registry.Healthy)
				default:
					cluster.remove("payments", id)
				}
			}
			time.Sleep(10 * time.Second)
			cluster.requirePolicyIn(c)
		}
	})
}

func TestCacheFileKeepsThePolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, file := newCluster(t, "C1"), filepath.Join(t.TempDir(), "cache")
		cluster.setRetries(2)
		cluster.put("payments", "p1", registry.Healthy)
		n := startNode(t, cluster)
		keep(t, n, file)
		n.Close()
		cluster.requirePolicyIn(newClient(t, func(c *Config) { c.CacheFile = file }, n))
	})
}

func TestUnknownFieldOfAPolicyIsLoggedOnce(t *testing.T) {
	var log testutil.LogBuffer
	d := policyDecoder{logger: slog.New(slog.NewTextHandler(&log, nil)), logged: map[string]bool{}}
	for range 3 {
		policy := d.decode("payments", json.RawMessage(`{"mirror": {"to": "x"}, "split": {"2": 5}}`)).decoded
		if policy.Split["2"] != 5 {
			t.Errorf("got %+v, want the known fields", policy)
		}
	}
	if strings.Count(log.String(), "mirror") != 1 {
		t.Errorf("the log is %q", &log)
	}
}
