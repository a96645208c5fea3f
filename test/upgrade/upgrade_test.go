package upgrade

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

func TestMain(m *testing.M) { testcluster.RunTests(m) }

// newFeatures has a command line for each command version after the first. Add one with each new version.
var newFeatures = map[int][]string{}

// buildRevision returns the binary of a Git revision, and its command version.
func buildRevision(t *testing.T, revision string) (binary string, commandVersion int) {
	dir := t.TempDir()
	const script = `git -C ../.. archive "$1" | tar -x -C "$2" && go -C "$2" build -o muster ./cmd/muster && cat ` +
		`"$2/fsm/command.go"`
	output, err := exec.CommandContext(t.Context(), "sh", "-c", script, "sh", revision, dir).CombinedOutput()
	if err == nil {
		_, err = fmt.Sscanf(string(regexp.MustCompile(`CommandVersion = \d+`).Find(output)), "CommandVersion = %d",
			&commandVersion)
	}
	if err != nil {
		t.Fatalf("build %s: %v\n%s", revision, err, output)
	}
	return filepath.Join(dir, "muster"), commandVersion
}

// clients are the processes of one version that use the cluster.
type clients struct {
	*testing.T
	name, binary  string
	nodes         []string
	calls, writes atomic.Int64 // that have succeeded
}

func (c *clients) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(c.Context(), c.binary, args...)
	cmd.Env = append(os.Environ(), "MUSTER_ADDR="+strings.Join(c.nodes, ","))
	return cmd
}

func (c *clients) run(args ...string) (output string) {
	c.Helper()
	text, err := c.command(args...).CombinedOutput()
	if err != nil {
		c.Errorf("%s muster %s: %v: %s", c.name, args, err, text)
	}
	return string(text)
}

func (c *clients) start(args ...string) {
	cmd := c.command(args...)
	if err := cmd.Start(); err != nil {
		c.Fatal(err)
	}
	c.Cleanup(func() { _ = cmd.Wait() })
}

// startLoad starts an instance with a lease, calls through a proxy, and registrations. The load ends with ctx.
func (c *clients) startLoad(ctx context.Context, running *sync.WaitGroup) {
	instance := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	c.Cleanup(instance.Close)
	_, port, _ := net.SplitHostPort(instance.Listener.Addr().String())
	c.start("register", "payments", "--address", "127.0.0.1", "--port", port, "--meta", "version="+c.name, "--ttl",
		"5s", "--keep")
	proxy := &url.URL{Scheme: "http", Host: testutil.FreeAddress(c)}
	c.start("proxy", "--listen", proxy.Host, "--caller", c.name)
	client := &http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(proxy)}, Timeout: 10 * time.Second}
	call := func() error {
		response, err := client.Post("http://payments/charge", "", nil)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", response.Status, response.Header.Get("Proxy-Status"))
		}
		c.calls.Add(1)
		return nil
	}
	testutil.Eventually(c, time.Minute, call)
	running.Go(func() {
		for concurrent.Sleep(ctx, 5*time.Millisecond) {
			if err := call(); err != nil {
				c.Errorf("a call through the %s proxy: %v", c.name, err)
			}
		}
	})
	running.Go(func() {
		for concurrent.Sleep(ctx, 50*time.Millisecond) {
			c.run("register", c.name, "--id", fmt.Sprint(c.writes.Load()), "--address", "127.0.0.1", "--port", "1")
			c.writes.Add(1)
		}
	})
}

func (c *clients) awaitWrites(n int64) {
	want := c.writes.Load() + n
	testutil.Eventually(c, 2*time.Minute, func() error {
		if c.writes.Load() < want {
			return fmt.Errorf("%d of %d writes", c.writes.Load(), want)
		}
		return nil
	})
}

func TestUpgradeUnderLoad(t *testing.T) {
	revision := os.Getenv("MUSTER_UPGRADE_FROM")
	if revision == "" {
		t.Skip("needs the Git history; run scripts/long.sh upgrade")
	}
	oldBinary, oldCommands := buildRevision(t, revision)
	c := testcluster.PrepareProcesses(t, 3, "--bootstrap-expect=3", "--snapshot-threshold=20", "--trailing-logs=20",
		"--log-level=debug")
	for _, p := range c.Nodes {
		p.SetBinary(oldBinary)
		p.Start()
	}
	c.AwaitReady()
	older := &clients{T: t, name: "old", binary: oldBinary, nodes: c.URLs()}
	newer := &clients{T: t, name: "new", binary: testcluster.Binary(t), nodes: c.URLs()}
	var load sync.WaitGroup
	ctx, stopLoad := context.WithCancel(t.Context())
	defer load.Wait()
	defer stopLoad()
	older.startLoad(ctx, &load)
	newer.startLoad(ctx, &load)

	// The node stays away until it needs a Raft snapshot from the leader.
	restart := func(p *testcluster.Process, version *clients, leader *testcluster.Process) {
		t.Helper()
		if err := p.Stop(); err != nil {
			t.Errorf("%s: %v", p.Name, err)
		}
		older.run("cluster", "transfer", leader.Name)
		older.awaitWrites(150)
		before := len(p.Log())
		p.SetBinary(version.binary)
		p.Start()
		c.AwaitReady()
		newer.awaitWrites(150) // The nodes compare their hashes every 10 s.
		if !strings.Contains(p.Log()[before:], "Installed remote snapshot") {
			t.Errorf("%s has got no snapshot", p.Name)
		}
	}
	tryFeatures := func(allowed bool) {
		t.Helper()
		for version, args := range newFeatures {
			for _, node := range c.URLs() {
				output, err := newer.command(append(args, "--addr", node)...).CombinedOutput()
				if (allowed && err != nil) || (!allowed && version > oldCommands &&
					!strings.Contains(string(output), "upgrade all nodes first")) {
					t.Errorf("muster %s at %s: %v: %s", args, node, err, output)
				}
			}
		}
	}
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	restart(n1, newer, n3)
	tryFeatures(false) // under an old leader
	restart(n2, newer, n1)
	restart(n2, older, n1)
	restart(n2, newer, n1)
	tryFeatures(false)
	older.run("cluster", "transfer", n3.Name)
	restart(n3, newer, n2)
	tryFeatures(true)
	older.awaitWrites(150)
	stopLoad()
	load.Wait()

	testcluster.RequireSameState(t, c)
	for _, version := range []*clients{older, newer} {
		stored, err := testcluster.Instances(t.Context(), c.Leader().HTTP, version.name)
		if err != nil || int64(len(stored)) != version.writes.Load() {
			t.Errorf("%d of %d %s writes are stored; error: %v", len(stored), version.writes.Load(), version.name, err)
		}
		if history := version.run("why", "payments"); strings.Contains(history, "expired") {
			t.Errorf("a lease has expired:\n%s", history)
		}
		t.Logf("%s clients: %d calls, %d writes\n%s", version.name, version.calls.Load(), version.writes.Load(),
			version.run("calls", "payments"))
	}
}
