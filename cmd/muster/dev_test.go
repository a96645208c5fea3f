package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/server"
)

// Slow: three nodes form a cluster over real sockets.
func TestDevRunsCluster(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	c := startCLI(t, program{environ: os.Environ, startNode: nodeadmin.StartNode}, "dev --http-port 0")
	c.stdout.waitFor(t, "Ctrl-C")
	var addresses, examples []string
	for line := range strings.Lines(strings.ReplaceAll(c.stdout.String(), "\\\n", "")) {
		line = strings.TrimSpace(line)
		if fields := strings.Fields(line); len(fields) == 2 && strings.HasPrefix(fields[1], "http://") &&
			fields[0] != "curl" {
			addresses = append(addresses, fields[1])
		}
		if strings.HasPrefix(line, "curl ") || strings.HasPrefix(line, "muster ") {
			examples = append(examples, line)
		}
	}
	if len(addresses) != 3 || len(examples) != 5 {
		t.Fatalf("got the addresses %q and the examples %q, want 3 and 5", addresses, examples)
	}
	if _, err := exec.LookPath("curl"); err != nil {
		testutil.ReportUnavailable(t, "some examples need curl, which is not installed")
		examples = append(examples[2:4], "muster register hello --address 127.0.0.1 --port 8080 --addr "+addresses[0])
	}
	for _, example := range examples {
		// The examples read there, and a follower may be behind.
		run(t, addresses[2], "services --consistent").wantSuccess()
		if line, ok := strings.CutPrefix(example, "muster "); ok {
			runCLI(t, program{}, line).wantSuccess()
			continue
		}
		script := strings.Replace(example, "curl", "curl -sf", 1)
		if output, err := exec.CommandContext(t.Context(), "sh", "-c", script).CombinedOutput(); err != nil {
			t.Errorf("%s: %v %s", script, err, output)
		}
	}
	for _, addr := range addresses {
		got := run(t, addr, "discover hello --consistent").wantSuccess().stdout
		if !strings.Contains(got, "127.0.0.1:8080") || !strings.Contains(got, "127.0.0.1:8081") {
			t.Errorf("%s returned, want the ports 8080 and 8081\n%s", addr, got)
		}
	}
	port := regexp.MustCompile(`dig @127.0.0.1 -p (\d+) hello.service.muster SRV`).FindStringSubmatch(c.stdout.String())
	if port == nil {
		t.Fatalf("no example with dig in\n%s", c.stdout.String())
	}
	query := new(dns.Msg).SetQuestion("hello.service.muster.", dns.TypeSRV)
	if reply, err := dns.Exchange(query, "127.0.0.1:"+port[1]); err != nil || len(reply.Answer) != 2 {
		t.Errorf("DNS answers %v, %v; want 2 records", reply, err)
	}
	if got := run(t, addresses[0], "cluster").wantSuccess().stdout; strings.Count(got, "voter") != 3 {
		t.Errorf("want 3 voters, got\n%s", got)
	}
	c.stop(exitOK)
	c.stderr.waitForAll(t, "")
	wantNoTemporaryFiles(t)
}

func TestDevConfiguresNodes(t *testing.T) {
	first, second := newStubServer(), newStubServer()
	startNode, configs := startStubs(first, second)
	port, dir := testutil.FreePorts(t, 0, 1, 2, 3, 10, 11, 12, 13), t.TempDir()
	command := startCLI(t, program{environ: os.Environ, startNode: startNode},
		fmt.Sprintf("dev --nodes 2 --http-port %d --data-dir %s", port, dir))
	for i := range 2 {
		c := <-configs
		address := func(offset int) string { return fmt.Sprintf("127.0.0.1:%d", port+10*i+offset) }
		if c.HTTPAddr != address(0) || c.PeerAddr != address(1) || c.GossipAddr != address(2) {
			t.Errorf("node %d listens on %s, %s and %s, want three ports from %s", i, c.HTTPAddr, c.PeerAddr,
				c.GossipAddr, address(0))
		}
		if want := fmt.Sprintf("n%d", i+1); c.ID != want || c.DataDir != filepath.Join(dir, want) {
			t.Errorf("node %d is %s in %s, want %s below %s", i, c.ID, c.DataDir, want, dir)
		}
		if c.BootstrapExpect != 2 || len(c.Join) != i {
			t.Errorf("node %d expects %d voters and joins %v, want 2 and the earlier nodes",
				i, c.BootstrapExpect, c.Join)
		}
	}
	command.stop(exitOK)
	first.wantCloseCalls(t, 1)
	second.wantCloseCalls(t, 1)
}

func TestDevClosesNodesAfterStartError(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	first := newStubServer()
	startNode, _ := startStubs(first)
	runCLI(t, program{startNode: startNode}, "dev --http-port 0").wantError(exitFailed, "node n2: too many nodes")
	first.wantCloseCalls(t, 1)
	wantNoTemporaryFiles(t)
}

func TestDevExitsWhenNodeFails(t *testing.T) {
	failed := newStubServer()
	failed.failed <- errors.New("input/output error")
	startNode, _ := startStubs(newStubServer(), failed, newStubServer())
	r := runCLI(t, program{startNode: startNode}, "dev --http-port 0")
	if r.status != exitFailed || !strings.Contains(r.stderr, "node n2 cannot continue: input/output error") {
		t.Errorf("exit status %d, want 1 and the error of n2: %s", r.status, r.stderr)
	}
}

func TestDevRestartsNodeWithCorruptedState(t *testing.T) {
	nodes := []*stubServer{newStubServer(), newStubServer(), newStubServer()}
	startNode, configs := startStubs(nodes...)
	command := startCLI(t, program{environ: os.Environ, startNode: startNode},
		"dev --nodes 2 --http-port 0 --data-dir "+t.TempDir())
	<-configs
	second := <-configs
	nodes[1].failed <- fmt.Errorf("check the state: %w", server.ErrStateCorrupted)
	if c := <-configs; c.ID != second.ID || c.DataDir != second.DataDir || c.HTTPAddr != nodes[1].HTTPAddr() {
		t.Errorf("restarted with %+v, want the ID, directory and address of n2", c)
	}
	command.stop(exitOK)
	for _, n := range nodes {
		n.wantCloseCalls(t, 1)
	}
}
