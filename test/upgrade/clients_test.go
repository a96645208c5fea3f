package upgrade

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// The versions of the service payments. An instance responds with its version.
const accepted, rejected = "1", "2"

// clients are the processes of one version that use the cluster.
type clients struct {
	*testing.T
	version
	cluster *testcluster.Processes
	token   string // for services and proxies; commands use the operator's certificate

	calls, writes atomic.Int64 // that have succeeded
	writing       sync.Mutex   // held during a write, and by a test that needs a pause
}

func (c *clients) commandOf(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(c.Context(), program, args...)
	cmd.Env = append(os.Environ(), "MUSTER_ADDR="+strings.Join(c.cluster.URLs(), ","))
	return cmd
}

func (c *clients) command(args ...string) *exec.Cmd {
	cmd := c.commandOf(c.muster, args...)
	cmd.Env = append(cmd.Env, "MUSTER_TLS_DIR="+c.cluster.Nodes[0].OperatorDir())
	return cmd
}

// run runs a command as the operator, and returns its standard output.
func (c *clients) run(args ...string) string {
	c.Helper()
	var stderr strings.Builder
	cmd := c.command(args...)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		c.Errorf("%s muster %s: %v: %s%s", c.name, args, err, output, &stderr)
	}
	return string(output)
}

// start starts a program with the token, until the end of the test.
func (c *clients) start(program string, args ...string) {
	var log testutil.LogBuffer
	cmd := c.commandOf(program, args...)
	cmd.Env = append(cmd.Env, "MUSTER_TOKEN="+c.token, "XDG_CACHE_HOME="+c.TempDir(),
		"MUSTER_CA_FILE="+filepath.Join(c.cluster.Nodes[0].PKI, "ca.crt"))
	cmd.Stderr = &log
	must(c.T, cmd.Start())
	c.Cleanup(func() {
		_ = cmd.Wait() // The context has killed it.
		if c.Failed() {
			c.Logf("%s %s:\n%s", c.name, args, &log)
		}
	})
}

// startProxy returns a client that calls with an identity.
func (c *clients) startProxy(identity string) *http.Client {
	proxy := &url.URL{Scheme: "http", Host: testutil.FreeAddress(c)}
	c.start(c.muster, "proxy", "--listen", proxy.Host, "--identity", identity)
	return &http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(proxy)}, Timeout: 10 * time.Second}
}

// charge sends a POST, which is not retried, and returns an error unless the accepted version of payments responds.
func charge(client *http.Client, url string) error {
	response, err := client.Post(url, "", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && string(body) != accepted {
		err = fmt.Errorf("got %s with %q, want version %s", response.Status, body, accepted)
	}
	return err
}

// startLoad starts calls to payments through the SDK and through a proxy, and registrations. The load ends with ctx.
func (c *clients) startLoad(ctx context.Context, running *sync.WaitGroup) {
	shop := testutil.FreeAddress(c)
	c.start(c.service, "-name", "shop", "-listen", shop, "-call", "http://payments/charge")
	proxy, direct := c.startProxy("web"), &http.Client{Timeout: 10 * time.Second}
	for through, call := range map[string]func() error{
		"SDK":   func() error { return charge(direct, "http://"+shop) },
		"proxy": func() error { return charge(proxy, "http://payments/charge") },
	} {
		testutil.Eventually(c, time.Minute, call)
		running.Go(func() {
			for concurrent.Sleep(ctx, 10*time.Millisecond) {
				if err := call(); err != nil {
					c.Errorf("a call through the %s %s: %v", c.name, through, err)
					return
				}
				c.calls.Add(1)
			}
		})
	}
	running.Go(func() {
		for concurrent.Sleep(ctx, 50*time.Millisecond) && !c.Failed() {
			c.writing.Lock()
			c.run("register", c.name, "--id", fmt.Sprint(c.writes.Load()), "--address", "127.0.0.1", "--port", "1")
			c.writes.Add(1)
			c.writing.Unlock()
		}
	})
}

// awaitWrites waits for n more writes, or ends the test if it has failed.
func (c *clients) awaitWrites(n int64) {
	c.Helper()
	want := c.writes.Load() + n
	testutil.Eventually(c, 2*time.Minute, func() error {
		if c.writes.Load() < want && !c.Failed() {
			return fmt.Errorf("%d of %d writes", c.writes.Load(), want)
		}
		return nil
	})
	if c.Failed() {
		c.FailNow()
	}
}
