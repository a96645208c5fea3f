package server

import (
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// corruptState lets the node apply an entry that is not in the log, so that its state differs from now on.
func (n *testNode) corruptState(id string) {
	i := registry.Instance{Service: "payments", ID: id, Address: "10.6.6.6", Port: 666}
	write := fsm.Write{Operations: []operation.Operation{operation.Register{Instance: i.Normalize()}}}
	entry := n.machine.EncodeEntry(write.MinVersion(), n.member.RaftID(), [][]byte{write.Encode()})
	n.machine.Apply(&raft.Log{
		Index: n.machine.Catalog().State().Index() + 1, Term: n.member.Term(), Type: raft.LogCommand, Data: entry,
	})
}

func (n *testNode) get(path string) (status int, body string) {
	n.t.Helper()
	request, err := nethttp.NewRequestWithContext(n.t.Context(), nethttp.MethodGet, "http://"+n.HTTPAddr()+path, nil)
	if err != nil {
		n.t.Fatal(err)
	}
	response, err := n.network.client.Do(request)
	if err != nil {
		n.t.Fatal(err)
	}
	content, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		n.t.Fatal(err)
	}
	return response.StatusCode, string(content)
}

// wantCorrupted waits until the node finds its state corrupted, checks that it serves nothing any more, and stops it.
func (n *testNode) wantCorrupted() {
	n.t.Helper()
	select {
	case err := <-n.Failed():
		if !errors.Is(err, ErrStateCorrupted) {
			n.t.Fatalf("%s failed with %v", n.conf.ID, err)
		}
	case <-time.After(testTimeout):
		n.t.Fatalf("%s did not find its state corrupted", n.conf.ID)
	}
	for _, query := range []string{"", "?consistency=linearizable", "?max_stale=1h", "?min_index=1"} {
		if status, body := n.get("/v1/services/payments" + query); status != 503 ||
			!strings.Contains(body, "corrupted") {
			n.t.Errorf("a read %q returned %d %s, want 503 and the reason", query, status, body)
		}
	}
	write := node.WriteRequest{Operations: []operation.Operation{operation.Deregister{Service: "payments", ID: "p0"}}}
	if _, err := n.node.Write(n.t.Context(), node.Caller{}, write); !errors.Is(err, fault.ErrNotReady) {
		n.t.Errorf("a write returned %v, want ErrNotReady", err)
	}
	if err := n.Ready(); !errors.Is(err, fault.ErrNotReady) {
		n.t.Errorf("Ready() = %v, want ErrNotReady", err)
	}
	if n.member.IsLeader() {
		n.t.Error("a node with a corrupted state is still the leader")
	}
	n.stop()
}

func TestCorruptedLeaderStopsAndJoinsItsClusterAgain(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		corrupted, others := leaderOf(t, nodes)
		corrupted.register("p0")
		clusterID, raftID := corrupted.node.ClusterID(), corrupted.member.RaftID()
		corrupted.corruptState("never-registered")
		for k := range 5 {
			others[k%2].register(fmt.Sprint("p", k))
		}
		corrupted.wantCorrupted()

		// With this configuration, a node without files would form a new cluster.
		corrupted.conf.Join, corrupted.conf.BootstrapExpect = nil, 0
		corrupted.mustStart()
		testutil.Eventually(t, testTimeout, func() error {
			self, other := corrupted.node.Self(), others[0].node.Self()
			if self.AppliedIndex != other.AppliedIndex || self.StateHash != other.StateHash {
				return fmt.Errorf("the node has %+v, and the others have %+v", self, other)
			}
			return nil
		})
		if corrupted.node.ClusterID() != clusterID || corrupted.member.RaftID() == raftID {
			t.Errorf("cluster %s and Raft ID %s, before %s and %s, want the same cluster and a new Raft ID",
				corrupted.node.ClusterID(), corrupted.member.RaftID(), clusterID, raftID)
		}
		if _, body := corrupted.get("/v1/services/payments"); strings.Contains(body, "never-registered") {
			t.Error("the node still has the corrupted state")
		}

		corrupted.corruptState("never-registered")
		others[0].register("p5")
		corrupted.wantCorrupted()
		corrupted.wantStartError("twice within an hour", replacedName)
	})
}

// Other nodes send heartbeats and the results of checks to the leader. They try the next leader only after
// [fault.ErrNotLeader].
func TestOnlyALeaderWithAHealthyStateServesHeartbeatsAndReports(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		leader, followers := leaderOf(t, nodes)
		leader.register("p0")
		caller := followers[0].member
		heartbeat := fmt.Sprintf(`{"via": %q, "heartbeats": [{"service": "payments", "id": "p0"}]}`, caller.RaftID())
		call := func(to *testNode, want error) {
			t.Helper()
			for name, request := range map[string]string{"lease-renew": heartbeat, "check-report": "[]"} {
				testutil.Eventually(t, testTimeout, func() error {
					_, err := caller.Call(t.Context(), to.member.RaftID(), name, []byte(request))
					if want == nil && errors.Is(err, fault.ErrNotLeader) {
						return err // The leader may not have noticed its election yet.
					}
					if !errors.Is(err, want) {
						t.Errorf("%s: %s returned %v, want %v", name, to.conf.ID, err, want)
					}
					return nil
				})
			}
		}
		call(leader, nil)
		call(followers[1], fault.ErrNotLeader)
		leader.machine.Stop(fault.ErrNotReady)
		call(leader, fault.ErrNotLeader)
	})
}

func TestDifferentStatesWithoutMajorityOnlyCauseAnAlarm(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		leader, followers := leaderOf(t, nodes)
		leader.register("p0")
		for _, n := range followers {
			testutil.Eventually(t, testTimeout, func() error {
				return n.machine.WaitForIndex(t.Context(), leader.machine.Catalog().State().Index())
			})
			n.corruptState("only-on-" + n.conf.ID)
		}
		leader.register("p1")
		leader.register("p2")
		testutil.Eventually(t, testTimeout, func() error {
			for _, n := range nodes {
				if disagreeing := n.stateChecker.disagreeing.Load(); disagreeing != 2 {
					return fmt.Errorf("%s finds %d voters with another state", n.conf.ID, disagreeing)
				}
			}
			return nil
		})
		for _, n := range nodes {
			if err := n.Ready(); err != nil {
				t.Errorf("%s is not ready: %v", n.conf.ID, err)
			}
		}
	})
}
