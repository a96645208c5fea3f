package membership

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

func TestWaitingForVotersIsLoggedOnceAfterADelay(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		m, logs := w.newGossipOnly()
		const reason = "of the 3 expected voters have met"
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			m.clusterSearch.run(ctx)
			close(done)
		}()
		time.Sleep(joinWarningDelay - joinInterval)
		if early := logs.lines(reason); len(early) > 0 {
			t.Errorf("too early: %v", early)
		}
		time.Sleep(time.Minute)
		if messages := logs.lines(reason); len(messages) != 1 {
			t.Errorf("%d messages in a minute, want 1", len(messages))
		}
		cancel()
		<-done
	})
}

// The first address may lead to another cluster than the second, slower one.
func TestNodeAsksAllJoinAddressesBeforeItDecides(t *testing.T) {
	t.Parallel()
	const reason = "of the 3 expected voters have met" // logged joinWarningDelay after the decision
	for name, c := range map[string]struct {
		join      []string
		responded time.Duration // when all addresses have responded; 0 means never
		decides   time.Duration
	}{
		"all have responded":   {[]string{"127.0.0.1:1"}, firstJoinWait / 2, firstJoinWait / 2},
		"one does not respond": {[]string{"127.0.0.1:1"}, 0, firstJoinWait},
		"there is none to ask": {nil, 0, 0},
	} {
		simulate(t, func(t *testing.T, w *testNetwork) {
			m, logs := w.newGossipOnly(c.join...)
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan struct{})
			go func() {
				m.clusterSearch.run(ctx)
				close(done)
			}()
			if c.responded > 0 {
				time.AfterFunc(c.responded, func() { m.joiner.failures.Store(new([]joinFailure)) })
			}
			time.Sleep(c.decides + joinWarningDelay - joinInterval)
			if early := logs.lines(reason); len(early) > 0 {
				t.Errorf("%s: the node decided too early: %v", name, early)
			}
			time.Sleep(2 * joinInterval)
			if messages := logs.lines(reason); len(messages) != 1 {
				t.Errorf("%s: the node decided too late", name)
			}
			cancel()
			<-done
		})
	}
}

func TestOnlyLastingReasonsForWaitingAreLogged(t *testing.T) {
	t.Parallel()
	f := reasonFilter{start: time.Now()}
	alone, voted := waitingError{errors.New("alone")}, waitingError{errors.New("voted")}
	for _, step := range []struct {
		second int
		reason error
		want   bool
	}{
		{0, alone, false}, {5, alone, true}, {6, alone, false},
		{60, voted, false}, {61, voted, false}, {63, voted, true}, {64, errors.New("refused"), true},
	} {
		if got := f.shouldLog(step.reason, f.start.Add(time.Duration(step.second)*time.Second)); got != step.want {
			t.Errorf("%+v: got %t, want %t", step, got, step.want)
		}
	}
}

func TestWrongPeerAddressIsExplained(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		n := c.add("n2", func(c *Config) { c.AdvertisePeer = "127.0.0.1:1" }).start().waitForCluster()
		n.waitForReason("can't connect to 127.0.0.1:1; check the firewall, and --peer-addr or --advertise-peer")
		err := c.nodes[0].callVoters(testContext(t), callCanVote, bootstrapVote{Servers: []Server{n.self}})
		if err == nil || !strings.Contains(err.Error(), "--advertise-peer") {
			t.Errorf("a voter that can't be reached: %v", err)
		}
	})
}

func TestMemberWarnsAboutItsLoopbackAddress(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(1)
		n := c.leader()
		// The address is not a loopback address, but connections to it stay on this machine.
		other := Server{RaftID: "R2", Name: "n2", PeerAddr: "0.0.0.0:1"}
		if err := n.raft.AddNonvoter("R2", other.address(), 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		n.stop()
		n.start().logs.waitFor(t, "this node has a loopback address")
	})
}

// forwardingTransport sends the connections for one address to another one, like a load balancer.
type forwardingTransport struct {
	memberlist.Transport
	from, to string
}

func (f forwardingTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	if address == f.from {
		address = f.to
	}
	return f.Transport.DialTimeout(address, timeout)
}

func TestNodeJoinsThroughAnAddressThatNoMemberAdvertises(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		const balancer = "127.0.9.9:7302"
		c := w.startCluster(2)
		n := c.add("n3", func(c *Config) { c.Join = []string{balancer} })
		n.wrapGossip = func(t memberlist.Transport) memberlist.Transport {
			return forwardingTransport{t, balancer, c.others(c.leaderOf(c.nodes[:2]...))[0].GossipAddr()}
		}
		n.start().waitForCluster()
	})
}

// The node that the others name has no join addresses itself. It starts last, so the others form the cluster.
func TestWaitingNodeJoinsTheClusterThatTheOthersForm(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		expecting := func(c *Config) { c.BootstrapExpect, c.BootstrapDelay = 2, 2*time.Second }
		seed := w.newNode("seed", expecting)
		for _, name := range []string{"n1", "n2"} {
			w.newNode(name, expecting, func(c *Config) { c.Join = []string{seed.host + ":7302"} }).start()
		}
		if seed.start().waitForCluster().FormedCluster() {
			t.Error("the seed has formed the cluster, want the two others")
		}
	})
}
