package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// A follower and the leader can't reach each other, and the third node reaches both. Clients of the follower can write,
// and learn which connection is broken.
func TestFollowerThatIsCutOffFromTheLeader(t *testing.T) {
	if !testcluster.InNamespace() {
		testutil.SkipUnavailable(t, "this machine does not allow network namespaces")
	}
	c := testcluster.StartInNamespaces(t, 3, testcluster.StableLeader)
	for _, cut := range []struct {
		name string
		cut  func(follower, leader *testcluster.Process)
	}{
		{"in both directions", func(follower, leader *testcluster.Process) {
			c.Cut(follower, leader)
			c.Cut(leader, follower)
		}},
		{"from the leader", func(follower, leader *testcluster.Process) { c.Cut(leader, follower) }},
	} {
		t.Run(cut.name, func(t *testing.T) {
			leader := c.Leader()
			follower, between := c.Others(leader)[0], c.Others(leader)[1]
			term := clusterAt(t, between).Term
			service := strings.ReplaceAll(cut.name, " ", "-")
			put := func(id string) testcluster.Response {
				t.Helper()
				response := do(t, http.MethodPut, follower.HTTP+api.PathInstance(service, id),
					`{"address": "10.0.0.8", "port": 80}`)
				if response.Status != http.StatusCreated {
					t.Fatalf("a write through %s returned %d %s, want 201", follower.Name, response.Status,
						response.Body)
				}
				return response
			}
			put("before")
			testcluster.AwaitWrites(t, follower.HTTP)
			sdk, err := client.New(client.Config{Addrs: []string{follower.HTTP, between.HTTP}, InOrder: true})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = sdk.Close() }()
			if _, err := sdk.Discover(t.Context(), service); err != nil { // starts a watch on the follower
				t.Fatal(err)
			}

			cut.cut(follower, leader)
			logged := len(follower.Log())
			poll(t, func(ctx context.Context) error {
				response, err := testcluster.Get(ctx, follower.HTTP+"/readyz")
				if err == nil && !strings.Contains(string(response.Body), "reach leader "+leader.Name) {
					err = fmt.Errorf("%s says %s", follower.Name, response.Body)
				}
				return err
			})

			response := put("meanwhile")
			// The client moves from the node that does not receive the write.
			poll(t, func(ctx context.Context) error {
				found, err := sdk.Discover(ctx, service)
				if err == nil && len(found) < 2 {
					err = errors.New("the client does not know the new instance")
				}
				return err
			})
			read := do(t, http.MethodGet,
				follower.HTTP+api.PathInstance(service, "meanwhile")+"?wait=10ms&min_index="+response.Index(), "")
			if read.Status != http.StatusGatewayTimeout ||
				!strings.Contains(string(read.Body), "reach leader "+leader.Name) {
				t.Errorf("%s can't know its write, and returns %d %s, want 504 and the name of the leader",
					follower.Name, read.Status, read.Body)
			}
			shown := clusterAt(t, follower)
			if !shown.Writes.Available || !strings.Contains(shown.Writes.Reason, leader.Name) ||
				shown.Leader != leader.Name {
				t.Errorf("%s shows the leader %q and the writes %+v, want available writes through %s",
					follower.Name, shown.Leader, shown.Writes, leader.Name)
			}
			if now := clusterAt(t, between); now.Leader != leader.Name || now.Term != term {
				t.Errorf("%s leads in term %d; it was %s in term %d, want no change", now.Leader, now.Term,
					leader.Name, term)
			}
			if log := follower.Log()[logged:]; strings.Contains(log, "election") {
				t.Errorf("%s speaks of an election, want none:\n%s", follower.Name, log)
			}
			c.Heal()
			c.AwaitReady()
			testcluster.RequireSameState(t, c.Processes)
		})
	}

	t.Run("a paused leader is not a broken connection", func(t *testing.T) {
		leader := c.Leader()
		follower := c.Others(leader)[1] // The other one may still log a warning about the last cut.
		logged := len(follower.Log())
		leader.Pause()
		defer leader.Resume()
		do(t, http.MethodPut, follower.HTTP+api.PathInstance("paused", "meanwhile"),
			`{"address": "10.0.0.8", "port": 80}`)
		if next := c.Leader(); next == leader {
			t.Fatal("the paused node leads")
		}
		if log := follower.Log()[logged:]; strings.Contains(log, "cannot reach leader") {
			t.Errorf("%s speaks of a broken connection, want none:\n%s", follower.Name, log)
		}
	})
}

func clusterAt(t *testing.T, node *testcluster.Process) (c api.Cluster) {
	t.Helper()
	if err := do(t, http.MethodGet, node.HTTP+api.PathCluster, "").Decode(&c); err != nil {
		t.Fatal(err)
	}
	return c
}

func do(t *testing.T, method, url, body string) testcluster.Response {
	t.Helper()
	response, err := testcluster.Do(t.Context(), method, url, body)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

func poll(t *testing.T, try func(ctx context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := testcluster.Poll(ctx, try); err != nil {
		t.Fatal(err)
	}
}
