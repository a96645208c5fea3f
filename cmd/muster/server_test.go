package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/server"
)

// serverLine returns a command line for a server with free ports.
func serverLine(t *testing.T) string {
	return "server --http-addr 127.0.0.1:0 --peer-addr 127.0.0.1:0 --gossip-addr 127.0.0.1:0 --data-dir " + t.TempDir()
}

func TestServerClosesNodeAfterSignal(t *testing.T) {
	n := newStubServer()
	startNode, configs := startStubs(n)
	command := startCLI(t, program{environ: os.Environ, startNode: startNode}, serverLine(t))
	c := <-configs
	n.wantCloseCalls(t, 0)
	command.stop(exitOK)
	n.wantCloseCalls(t, 1)
	if host, err := os.Hostname(); err != nil || c.ID != host || c.Version == "" || c.Logger == nil {
		t.Errorf("started node %q of version %q on host %q, want the host name, a version and a logger", c.ID,
			c.Version, host)
	}
}

func TestServerExitsWhenNodeFails(t *testing.T) {
	n := newStubServer()
	n.failed <- errors.New("input/output error")
	startNode, _ := startStubs(n)
	runCLI(t, program{startNode: startNode}, serverLine(t)).
		wantError(exitFailed, "muster: node cannot continue: input/output error\n")
	n.wantCloseCalls(t, 0) // Closing the node could spread wrong data.
}

func TestServerStartError(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	var stderr buffer
	p := program{environ: os.Environ, stdout: &stderr, stderr: &stderr}
	p.startNode = func(context.Context, server.Config) (nodeadmin.RunningServer, error) {
		return nil, errors.New("state.db is in use")
	}
	runCLI(t, p, serverLine(t)).wantError(exitFailed, "muster: state.db is in use\n")

	// A signal during the start is not an error.
	p.startNode = func(ctx context.Context, _ server.Config) (nodeadmin.RunningServer, error) {
		interrupt()
		return nil, ctx.Err()
	}
	if status := p.run(ctx, strings.Fields(serverLine(t))); status != exitOK {
		t.Errorf("exit status %d, want 0: %s", status, stderr.String())
	}
}

// A node may have lost its disk. Then it must not form a new cluster before it has seen the other nodes.
func TestServerListensBeforeItFormsACluster(t *testing.T) {
	for _, flags := range []string{"", " --bootstrap-expect 3 --join 127.0.0.1:7302"} {
		if c, _ := serverConfig(t, nil, "--data-dir d"+flags); c.BootstrapDelay < time.Second {
			t.Errorf("flags %q: it listens for %s, want at least 1s", flags, c.BootstrapDelay)
		}
	}
}

func TestLoopbackAddressesForOtherMachinesPreventStart(t *testing.T) {
	_, r := serverConfig(t, nil, "--data-dir d --join 10.0.0.2:7302")
	r.wantError(exitUsage, "loopback", "set --peer-addr")
	_, r = serverConfig(t, nil, "--data-dir d --advertise-peer 10.0.0.1:7301 --advertise-gossip 10.0.0.1:7302")
	if r.status != exitOK || !strings.Contains(r.stderr, "--advertise-http") {
		t.Errorf("status %d, log %s, want 0 and a warning that names --advertise-http", r.status, r.stderr)
	}
}

func TestPortInUsePreventsStart(t *testing.T) {
	port := listen(t).Addr().(*net.TCPAddr).Port
	dir := filepath.Join(t.TempDir(), "data")
	for flag, line := range map[string]string{
		"--peer-addr": fmt.Sprintf("server --data-dir %s --peer-addr 127.0.0.1:%d --http-addr 127.0.0.1:0", dir, port),
		"--http-port": fmt.Sprintf("dev --data-dir %s --nodes 1 --http-port %d", dir, port),
	} {
		runCLI(t, program{}, line).wantError(exitFailed, fmt.Sprintf("already listening on 127.0.0.1:%d", port), flag)
	}
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the data directory was created: %v, want none", err)
	}
}
