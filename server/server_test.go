package server

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

func TestFailedStartReleasesEverything(t *testing.T) {
	n := newTestNode(t, "n1")
	n.conf.HTTPAddr, n.conf.PeerAddr = testutil.FreeAddress(t), testutil.FreeAddress(t)
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", n.conf.PeerAddr)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.tryStart(); err == nil {
		t.Fatal("the node started although its peer port is in use")
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	n.mustStart()
}

// BenchmarkRestart measures the time until a node with 100,000 instances is ready. This includes an election.
func BenchmarkRestart(b *testing.B) {
	const instances, batch = 100_000, 500
	config := Config{
		ID: "n1", DataDir: filepath.Join(b.TempDir(), "data"),
		HTTPAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
	}
	restart := func() *Server {
		n, err := Start(b.Context(), config)
		if err != nil {
			b.Fatal(err)
		}
		for n.Ready() != nil {
			time.Sleep(time.Millisecond)
		}
		return n
	}
	n := restart()
	for first := 0; first < instances; first += batch {
		ops := make([]operation.Operation, batch)
		for k := range ops {
			i := registry.Instance{
				Service: fmt.Sprintf("service-%05d", (first+k)/10), ID: fmt.Sprintf("i-%06d", first+k),
				Address: "10.0.0.7", Port: 8080,
				Tags: []string{"v2", "canary"}, Metadata: map[string]string{"version": "2.3.1", "team": "billing"},
				Checks: []registry.Check{{Type: registry.CheckHTTP, Path: "/health"}},
			}
			ops[k] = operation.Register{Instance: i.Normalize()}
		}
		if _, err := n.node.Write(b.Context(), node.Caller{}, node.WriteRequest{Operations: ops}); err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		b.StopTimer()
		if err := n.Close(b.Context()); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
		n = restart()
	}
	if n.machine.Catalog().State().Len() != instances {
		b.Errorf("%d instances, want %d", n.machine.Catalog().State().Len(), instances)
	}
	if err := n.Close(b.Context()); err != nil {
		b.Fatal(err)
	}
}

// Like a StatefulSet, the test stops the next node as soon as the last one is ready.
func TestClusterSurvivesTheReplacementOfAllNodes(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		nodes[0].register("p1")
		for _, n := range nodes {
			n.stop()
			n.conf.DataDir = t.TempDir()
			if err := n.tryStart(); err != nil {
				t.Fatal(err)
			}
			testutil.Eventually(t, testTimeout, func() error {
				_, err := n.node.Read(t.Context(), node.Caller{}, node.Consistency{})
				return err
			})
			for _, err := range []error{n.Ready(), n.node.ReadyWithoutLeader()} {
				if err == nil || !strings.Contains(err.Error(), "not a voter yet") {
					t.Errorf("when %s serves its first read, it says %v, want that it has no vote yet", n.conf.ID, err)
				}
			}
			testutil.Eventually(t, testTimeout, n.Ready)
		}
		nodes[0].register("p2")
		if leader, _ := leaderOf(t, nodes); leader.machine.State().Registry.Len() != 2 {
			t.Errorf("the cluster has %s, want 2 instances", leader.state())
		}
	})
}

func TestIPv4AddressMayHaveBrackets(t *testing.T) {
	t.Parallel()
	c := Config{AdvertiseHTTP: "[10.0.0.1]:7300", AdvertisePeer: "[fd00::1]:7301"}.withDefaults()
	if c.AdvertiseHTTP != "10.0.0.1:7300" || c.AdvertisePeer != "[fd00::1]:7301" {
		t.Errorf("the node advertises %s and %s, want brackets only for IPv6", c.AdvertiseHTTP, c.AdvertisePeer)
	}
}
