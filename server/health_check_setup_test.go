package server

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

func TestChecksAreSharedWithoutGossip(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		for _, n := range nodes {
			n.stop()
			n.gossipBlocked = true
			n.conf.CheckDeny = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")} // No check connects.
			n.mustStart()
		}
		i := registry.Instance{
			Service: "web", ID: "w1", Address: "127.0.0.1", Port: 1, Checks: []registry.Check{{Type: "tcp"}},
		}
		nodes[0].registerForbiddenChecks(i)
		time.Sleep(5 * time.Second)
		assigned := 0
		for _, n := range nodes {
			assigned += n.checker.Stats().Assigned
		}
		if assigned != 1 {
			t.Errorf("%d nodes run the check, want 1: a node that takes itself for the only one can't get a "+
				"failure confirmed", assigned)
		}
	})
}

// registerForbiddenChecks registers an instance as if the nodes had allowed its checks at the time.
func (n *testNode) registerForbiddenChecks(i registry.Instance) {
	n.t.Helper()
	write := fsm.Write{Operations: []operation.Operation{operation.Register{Instance: i.Normalize()}}}
	testutil.Eventually(n.t, testTimeout, func() error {
		_, err := (RaftLog{n.member}).Propose(n.t.Context(), write)
		return err
	})
}

func TestRegistrationThatChecksAMemberIsRefused(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		nodes := network.startCluster()
		nodes[0].register("a")
		own := netip.MustParseAddrPort(nodes[0].conf.HTTPAddr)
		checks := []registry.Check{{Type: registry.CheckTCP, Port: int(own.Port())}}
		i := registry.Instance{Service: "web", Address: own.Addr().String(), Port: 1, Checks: checks}
		request := node.WriteRequest{Operations: []operation.Operation{operation.Register{Instance: i}}}
		if _, err := nodes[0].node.Write(t.Context(), node.Caller{}, request); !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("got %v, want %v", err, registry.ErrInvalid)
		}
	})
}

// expectOwn lets a node check addresses now, and expects that it knows them as those of a node.
func (n *testNode) expectOwn(addresses ...string) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), 5*time.Second)
	defer cancel()
	i := registry.Instance{Checks: []registry.Check{{Type: registry.CheckTCP}}}
	for _, address := range addresses {
		to := netip.MustParseAddrPort(address)
		target := probe.Target{Address: to.Addr().String(), Port: int(to.Port()), Check: i.Normalize().Checks[0]}
		got, err := n.checker.HandleConfirm(ctx, target)
		if err != nil || !strings.Contains(got.Result.Output, "own endpoints") {
			n.t.Errorf("check of %s: %+v, %v; want it forbidden", address, got, err)
		}
	}
}

func TestNoCheckReachesAMemberAfterAStart(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		portsOf := func(n *testNode) []string {
			return []string{n.conf.HTTPAddr, n.conf.PeerAddr, n.conf.GossipAddr}
		}
		nodes := network.startCluster()
		nodes[0].expectOwn(portsOf(nodes[1])...)

		joining := network.newNode("n4")
		joining.conf.Join = nodes[0].conf.Join
		if err := joining.tryStart(); err != nil {
			t.Fatal(err)
		}
		joining.expectOwn(portsOf(nodes[1])...)
		nodes[0].register("a") // The node applies this write after the join.
		nodes[0].expectOwn(portsOf(joining)...)

		// A member that is down only delays the checks.
		nodes[2].stop()
		nodes[0].stop()
		if err := nodes[0].tryStart(); err != nil {
			t.Fatal(err)
		}
		nodes[0].expectOwn(portsOf(nodes[1])...)
		nodes[0].expectOwn(nodes[2].conf.PeerAddr)
	})
}
