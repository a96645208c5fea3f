package testcluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/server"
)

// Cluster is a cluster of nodes in the test process. They use real sockets and disks.
type Cluster struct {
	Nodes   []*server.Server
	Network *ProxyNetwork // carries all traffic between the nodes except gossip
	t       testing.TB
	configs []server.Config
}

// StartNodes starts a cluster of n nodes and waits until all are ready. If configure is not nil, it can change the
// configuration of each node. The nodes are closed after the test.
func StartNodes(t testing.TB, n int, configure func(i int, c *server.Config)) *Cluster {
	t.Helper()
	c := &Cluster{Network: &ProxyNetwork{t: t, proxies: map[[2]string]*Proxy{}}, t: t}
	dir := tempDir(t)
	var gossip []string
	for range n {
		gossip = append(gossip, testutil.FreeAddress(t))
	}
	for i := range n {
		name := fmt.Sprintf("n%d", i+1)
		config := server.Config{
			ID: name, DataDir: filepath.Join(dir, name), Version: "test",
			HTTPAddr: testutil.FreeAddress(t), PeerAddr: testutil.FreeAddress(t), GossipAddr: gossip[i],
			Join: gossip, BootstrapExpect: n,
			Logger: newLogger(t, filepath.Join(dir, name+".log")),
		}
		config.Network = nodeNetwork{network: c.Network, address: config.PeerAddr}
		if configure != nil {
			configure(i, &config)
		}
		c.configs, c.Nodes = append(c.configs, config), append(c.Nodes, c.start(config))
		t.Cleanup(func() { c.close(i) })
	}
	c.AwaitReady()
	awaitStartRecords(t, c.URLs())
	return c
}

// WithStableLeader is [StableLeader] for [StartNodes].
func WithStableLeader(_ int, c *server.Config) { c.RaftMultiplier = 3 }

// Restart closes a node and starts it again with its data. It does not wait until the node is ready.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	c.close(i)
	c.Nodes[i] = c.start(c.configs[i])
}

func (c *Cluster) start(config server.Config) *server.Server {
	c.t.Helper()
	node, err := server.Start(c.t.Context(), config)
	if err != nil {
		c.t.Fatal(err)
	}
	return node
}

func (c *Cluster) close(i int) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := c.Nodes[i].Close(ctx); err != nil {
		c.t.Errorf("close %s: %v", c.configs[i].ID, err)
	}
}

func newLogger(t testing.TB, path string) *slog.Logger {
	t.Helper()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return slog.New(slog.NewTextHandler(f, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// AwaitReady waits until all nodes are ready.
func (c *Cluster) AwaitReady() {
	c.t.Helper()
	for _, n := range c.Nodes {
		pollOrFail(c.t, func(context.Context) error { return n.Ready() })
	}
}

// URL returns the base URL of a node's API.
func (c *Cluster) URL(i int) string { return c.Nodes[i].URL() }

// URLs returns the base URLs of all nodes.
func (c *Cluster) URLs() (urls []string) {
	for i := range c.Nodes {
		urls = append(urls, c.URL(i))
	}
	return urls
}

// Leader returns the position of the leader in Nodes.
// An isolated former leader is skipped, because it can't confirm a read.
func (c *Cluster) Leader() int {
	c.t.Helper()
	leader := -1
	pollOrFail(c.t, func(ctx context.Context) error {
		for i, n := range c.Nodes {
			_, err := n.Node().Read(ctx, node.Caller{}, node.Consistency{Linearizable: true})
			if err == nil && n.Node().Self().State == "leader" {
				leader = i
				return nil
			}
		}
		return errors.New("no node is the leader")
	})
	return leader
}
