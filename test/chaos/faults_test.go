package chaos

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/consistency"
	"github.com/musterhq/muster/test/testcluster"
)

// fault is injected into a healthy cluster and ended after a random time.
type fault struct {
	name   string
	inject func(*cluster) (end func())
}

// cluster is the cluster under test.
type cluster struct {
	*testcluster.NamespaceCluster
	t         *testing.T
	random    *rand.Rand
	disks     map[*testcluster.Process]*testcluster.Disk // nil if the test can't mount disks
	spare     *testcluster.Process                       // joins the cluster and leaves it again
	throttles []*throttle                                // one for each watcher
	faults    []fault                                    // that this machine allows and MUSTER_CHAOS_ONLY selects
	addresses addressBook
	history   *consistency.History // of the current round

	// For the clients of a secure cluster.
	token string
	tls   *tls.Config
}

// startCluster starts three nodes. Raft takes snapshots much more often than usual.
func startCluster(t *testing.T, duration time.Duration) *cluster {
	t.Helper()
	c := &cluster{t: t, random: testutil.NewRand(t)}
	c.faults = slices.Concat(processFaults, networkFaults, membershipFaults, moveFaults, watcherFaults, doubleFaults)
	c.faults = append(c.faults, restoreFault)
	only := os.Getenv("MUSTER_CHAOS_ONLY")
	if duration >= minReplacementRun || only != "" {
		c.faults = append(c.faults, rollingReplacement)
	} else {
		t.Logf("NOT TESTED: %s, which needs a run of %s", rollingReplacement.name, minReplacementRun)
	}
	flags := []string{"--snapshot-threshold", "200", "--trailing-logs", "50"}
	secure := testutil.EnvNumber(t, "MUSTER_CHAOS_SECURE", 0) != 0
	if secure {
		flags = append(flags, testcluster.Secure)
	}
	if os.Geteuid() == 0 {
		c.faults = append(c.faults, diskFaults...)
		flags = append(flags, "--disk-reserve", "24MiB")
		var disks []*testcluster.Disk
		var data []string
		for range 3 {
			disk := testcluster.NewDisk(t, 1024)
			disks, data = append(disks, disk), append(data, filepath.Join(disk.Path, "data"))
		}
		c.NamespaceCluster = testcluster.StartInNamespacesWithData(t, data, flags...)
		c.disks = map[*testcluster.Process]*testcluster.Disk{}
		for n, p := range c.Nodes {
			c.disks[p] = disks[n]
		}
	} else {
		testutil.ReportUnavailable(t, "disk faults need root")
		c.NamespaceCluster = testcluster.StartInNamespaces(t, 3, flags...)
	}
	if secure {
		t.Log("the cluster is secure")
		c.token = testcluster.CreateToken(t, c.Leader().HTTP, "chaos",
			auth.Permissions{Write: auth.Patterns{"r*"}}).Secret
		var err error
		if c.tls, err = testcluster.ClientTLS(c.Nodes[0].PKI); err != nil {
			t.Fatal(err)
		}
	}
	c.spare = c.Prepare(flags...)
	c.addresses.update(c.spare)
	c.addresses.update(c.Nodes...)
	if err := c.EnablePacketFaults(); err != nil {
		testutil.ReportUnavailable(t, "packet faults can't be injected: %v", err)
	} else {
		c.faults = append(c.faults, linkFaults...)
	}
	if only != "" {
		c.selectFaults(strings.Split(only, ","))
	}
	return c
}

// selectFaults keeps the faults whose names have a word that begins with one of the prefixes.
func (c *cluster) selectFaults(prefixes []string) {
	c.t.Helper()
	matches := func(f fault, prefix string) bool { return strings.Contains(" "+f.name, " "+prefix) }
	for _, prefix := range prefixes {
		if !slices.ContainsFunc(c.faults, func(f fault) bool { return matches(f, prefix) }) {
			c.t.Fatalf("%q in MUSTER_CHAOS_ONLY selects no fault that this machine allows", prefix)
		}
	}
	c.faults = slices.DeleteFunc(c.faults, func(f fault) bool {
		return !slices.ContainsFunc(prefixes, func(prefix string) bool { return matches(f, prefix) })
	})
}

// awaitHealthy waits until all nodes are ready. It fails the test if a node has exited.
func (c *cluster) awaitHealthy() {
	c.t.Helper()
	for _, p := range c.Nodes {
		if !p.Running() {
			c.t.Fatalf("%s has exited, want that it runs:\n%s", p.Name, tail(p.Log()))
		}
	}
	c.AwaitReady()
}

func tail(log string) string { return log[max(0, len(log)-4000):] }

// duration returns a random duration.
func (c *cluster) duration(from, to time.Duration) time.Duration {
	return from + time.Duration(c.random.Int64N(int64(to-from)))
}

// The nodes that a fault can affect.

func leader(c *cluster) *testcluster.Process   { return c.Leader() }
func follower(c *cluster) *testcluster.Process { return c.otherThan(c.Leader()) }
func anyNode(c *cluster) *testcluster.Process  { return c.Nodes[c.random.IntN(len(c.Nodes))] }

func (c *cluster) otherThan(p *testcluster.Process) *testcluster.Process {
	others := c.Others(p)
	return others[c.random.IntN(len(others))]
}

// nodeFault is the inject function of a fault that affects one node.
type nodeFault func(*cluster, *testcluster.Process) (end func())

func on(node func(*cluster) *testcluster.Process, inject nodeFault) func(*cluster) func() {
	return func(c *cluster) func() { return inject(c, node(c)) }
}

var processFaults = []fault{
	{"leader killed", on(leader, kill)},
	{"follower killed", on(follower, kill)},
	{"majority killed", func(c *cluster) func() { return killAll(c, c.Others(anyNode(c))) }},
	{"all nodes killed", func(c *cluster) func() { return killAll(c, c.Nodes) }},
	{"leader paused", on(leader, pauseProcess)},
	{"follower paused", on(follower, pauseProcess)},
	{"follower frozen during a deploy", on(follower, freezeDuringDeploy)},
	{"node restarted", on(anyNode, func(c *cluster, p *testcluster.Process) func() {
		if err := p.Stop(); err != nil {
			c.t.Errorf("stop %s: %v", p.Name, err)
		}
		return p.Start
	})},
	{"leadership transferred every second", func(c *cluster) func() {
		for range 4 {
			ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
			// The transfer may fail, for example because there is no leader yet.
			_, _ = testcluster.Do(ctx, http.MethodPost, anyNode(c).HTTP+api.PathLeadership, "{}")
			cancel()
			time.Sleep(time.Second)
		}
		return func() {}
	}},
}

func kill(c *cluster, p *testcluster.Process) func() { return killAll(c, []*testcluster.Process{p}) }

func killAll(c *cluster, nodes []*testcluster.Process) func() {
	for _, p := range nodes {
		p.Kill()
	}
	return startAll(c, nodes)
}

// startAll returns a function that starts nodes in a random order.
func startAll(c *cluster, nodes []*testcluster.Process) func() {
	return func() {
		for _, n := range c.random.Perm(len(nodes)) {
			nodes[n].Start()
		}
	}
}

// stopOrKill stops a process with SIGTERM or SIGKILL.
func (c *cluster) stopOrKill(p *testcluster.Process) {
	c.t.Helper()
	if c.random.IntN(2) == 0 {
		c.t.Logf("SIGKILL for %s", p.Name)
		p.Kill()
		return
	}
	c.t.Logf("SIGTERM for %s", p.Name)
	if err := p.Stop(); err != nil {
		c.t.Errorf("stop %s: %v", p.Name, err)
	}
}

// shuffled returns the nodes in a random order.
func (c *cluster) shuffled() (nodes []*testcluster.Process) {
	for _, n := range c.random.Perm(len(c.Nodes)) {
		nodes = append(nodes, c.Nodes[n])
	}
	return nodes
}

func pauseProcess(_ *cluster, p *testcluster.Process) func() {
	p.Pause()
	return p.Resume
}

var networkFaults = []fault{
	{"leader isolated", on(leader, isolate)},
	{"follower isolated", on(follower, isolate)},
	{"all nodes isolated", func(c *cluster) func() {
		for _, p := range c.Nodes {
			c.Isolate(p)
		}
		return c.Heal
	}},
	{"leader receives nothing", on(leader, cutIncoming((*cluster).Cut))},
	{"leader sends nothing", on(leader, func(c *cluster, p *testcluster.Process) func() {
		for _, other := range c.Others(p) {
			c.Cut(p, other)
		}
		return c.Heal
	})},
	{"leader and follower disconnected", on(leader, func(c *cluster, p *testcluster.Process) func() {
		other := c.otherThan(p)
		c.Cut(p, other)
		c.Cut(other, p)
		return c.Heal
	})},
	{"one direction between two nodes cut", on(anyNode, func(c *cluster, p *testcluster.Process) func() {
		c.Cut(p, c.otherThan(p))
		return c.Heal
	})},
	{"gossip cut and Raft not", on(anyNode, cutIncoming((*cluster).CutGossip))},
	{"Raft cut and gossip not", on(leader, cutIncoming((*cluster).CutPeer))},
}

func isolate(c *cluster, p *testcluster.Process) func() {
	c.Isolate(p)
	return c.Heal
}

// cutIncoming returns a fault that cuts what a node receives from all others.
func cutIncoming(cut func(c *cluster, from, to *testcluster.Process)) nodeFault {
	return func(c *cluster, p *testcluster.Process) func() {
		for _, other := range c.Others(p) {
			cut(c, other, p)
		}
		return c.Heal
	}
}

// linkFaults delay, lose and duplicate packets.
var linkFaults = []fault{
	{"bad links between all nodes", func(c *cluster) func() {
		for _, p := range c.Nodes {
			c.degrade(p, c.Others(p)...)
		}
		return c.Heal
	}},
	{"bad link in one direction", on(anyNode, func(c *cluster, p *testcluster.Process) func() {
		c.degrade(p, c.otherThan(p))
		return c.Heal
	})},
	{"bad links from the leader", on(leader, func(c *cluster, p *testcluster.Process) func() {
		c.degrade(p, c.Others(p)...)
		return c.Heal
	})},
}

// degrade sets random packet faults from one node to others.
func (c *cluster) degrade(from *testcluster.Process, to ...*testcluster.Process) {
	for _, p := range to {
		c.SetPacketFaults(from, p, testcluster.PacketFaults{
			Delay: c.duration(0, 150*time.Millisecond), Jitter: c.duration(0, 150*time.Millisecond),
			Loss: 0.3 * c.random.Float64(), Duplicates: 0.3 * c.random.Float64(),
		}, c.random.Uint64())
	}
}

var watcherFaults = []fault{
	{"half of the watchers read nothing", func(c *cluster) func() { return slowWatchers(c, stopped) }},
	{"half of the watchers read byte by byte", func(c *cluster) func() { return slowWatchers(c, byteByByte) }},
}

func slowWatchers(c *cluster, speed int32) func() {
	for _, n := range c.random.Perm(len(c.throttles))[:len(c.throttles)/2] {
		c.throttles[n].speed.Store(speed)
	}
	time.Sleep(c.duration(2*time.Second, 8*time.Second)) // until the buffers of the nodes are full
	return func() {
		for _, t := range c.throttles {
			t.speed.Store(fullSpeed)
		}
	}
}

// doubleFaults affect a majority. Meanwhile no write can succeed, but no acknowledged write may be lost.
var doubleFaults = []fault{
	{"leader paused and follower killed", on(leader, func(c *cluster, p *testcluster.Process) func() {
		return both(pauseProcess(c, p), kill(c, c.otherThan(p)))
	})},
	{"leader killed and follower isolated", on(leader, func(c *cluster, p *testcluster.Process) func() {
		return both(isolate(c, c.otherThan(p)), kill(c, p))
	})},
	{"follower killed and other follower receives nothing", on(leader, func(c *cluster, p *testcluster.Process) func() {
		others := c.Others(p)
		return both(cutIncoming((*cluster).Cut)(c, others[0]), kill(c, others[1]))
	})},
}

// both ends the second fault first.
func both(first, second func()) func() {
	return func() {
		second()
		first()
	}
}

// Packet faults must affect one direction of one link, until the network is healed.
func TestPacketFaultsAffectOneDirection(t *testing.T) {
	if !testcluster.InNamespace() {
		testutil.SkipUnavailable(t, "this machine does not allow network namespaces")
	}
	c := testcluster.StartInNamespaces(t, 3)
	if err := c.EnablePacketFaults(); err != nil {
		testutil.SkipUnavailable(t, "packet faults can't be injected: %v", err)
	}
	from, to, other := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	connect := func(to *testcluster.Process, timeout time.Duration) error {
		//nolint:gosec // a name of this test
		return exec.CommandContext(t.Context(), "nsenter", "--net=/run/netns/"+from.Name,
			"curl", "-s", "-o", "/dev/null", "--connect-timeout", fmt.Sprint(timeout.Seconds()), to.HTTP+"/healthz").
			Run()
	}
	const delay = time.Second
	c.SetPacketFaults(from, to, testcluster.PacketFaults{Delay: delay, Duplicates: 0.5}, 1)
	if err := connect(to, 4*delay); err != nil {
		t.Errorf("delayed and duplicated packets do not arrive: %v", err)
	}
	if connect(to, delay/2) == nil {
		t.Error("packets are not delayed")
	}
	if err := connect(other, delay); err != nil {
		t.Errorf("the link to another node is affected: %v", err)
	}
	c.SetPacketFaults(from, to, testcluster.PacketFaults{Loss: 1}, 1)
	if connect(to, delay) == nil {
		t.Error("packets are not lost")
	}
	c.Heal()
	if err := connect(to, delay); err != nil {
		t.Errorf("the link is still bad after Heal: %v", err)
	}
}
