package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	nethttp "net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/server"
)

// The exit statuses. Scripts depend on these numbers.
const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitNotFound    = 3
	exitUnreachable = 4
	exitNoLeader    = 5
	exitConflict    = 6
	exitDenied      = 7
	exitTimeout     = 8
)

// program is what a test gives the command line instead of the streams, the environment and the nodes of the process.
type program struct {
	stdout, stderr io.Writer
	environ        func() []string
	startNode      nodeadmin.StartFunc
}

// setUp returns a new run of the command line, and its tree of commands.
func (p program) setUp() (*cli.Program, *cobra.Command) {
	state := &cli.Program{Stdout: p.stdout, Stderr: p.stderr, Environ: p.environ}
	if state.Environ == nil {
		state.Environ = func() []string { return nil }
	}
	return state, newRoot(state, p.startNode)
}

func (p program) run(ctx context.Context, args []string) int {
	state, root := p.setUp()
	return state.Run(ctx, root, args)
}

// newTree returns a new tree of commands with an environment.
func newTree(environ ...string) *cobra.Command {
	_, root := program{environ: func() []string { return environ }}.setUp()
	return root
}

// newCommand returns the command with a path such as "muster server" in a new tree.
func newCommand(t *testing.T, path string, environ ...string) *cobra.Command {
	t.Helper()
	cmd, _, err := newTree(environ...).Find(strings.Fields(path)[1:])
	must(t, err)
	return cmd
}

// prepare parses flags, loads the settings and checks the values, but does not start the command.
func prepare(cmd *cobra.Command, flags ...string) error {
	if err := cmd.ParseFlags(flags); err != nil {
		return err
	}
	return cmd.Root().PersistentPreRunE(cmd, nil)
}

// result is what a finished command has printed, and its exit status.
type result struct {
	t              *testing.T
	status         int
	stdout, stderr string
}

// run runs a command line with MUSTER_ADDR set to addr. The words of line are separated by spaces. More arguments,
// which can contain spaces, follow.
func run(t *testing.T, addr, line string, more ...string) result {
	t.Helper()
	return runCLI(t, program{environ: environment(addr)}, line, more...)
}

func runCLI(t *testing.T, p program, line string, more ...string) result {
	t.Helper()
	var stdout, stderr buffer
	p.stdout, p.stderr = &stdout, &stderr
	status := p.run(t.Context(), append(strings.Fields(line), more...))
	return result{t, status, stdout.String(), stderr.String()}
}

func environment(addr string) func() []string {
	return func() []string { return []string{"MUSTER_ADDR=" + addr} }
}

// want expects an exit status and the whole standard output. A line break at the start of stdout is ignored.
func (r result) want(status int, stdout string) {
	r.t.Helper()
	if r.status != status {
		r.t.Fatalf("exit status %d, want %d; stderr: %s", r.status, status, r.stderr)
	}
	if want := strings.TrimPrefix(stdout, "\n"); r.stdout != want {
		r.t.Errorf("got\n%s\nwant\n%s", r.stdout, want)
	}
}

func (r result) wantSuccess() result {
	r.t.Helper()
	if r.status != exitOK {
		r.t.Fatalf("exit status %d, want 0: %s", r.status, r.stderr)
	}
	return r
}

// wantError expects an exit status, nothing on the standard output, and an error message that contains the words.
func (r result) wantError(status int, words ...string) {
	r.t.Helper()
	r.want(status, "")
	for _, word := range words {
		if !strings.Contains(r.stderr, word) {
			r.t.Errorf("%q is missing in the error message: %s", word, r.stderr)
		}
	}
}

// command is a command that runs in the background.
type command struct {
	t              *testing.T
	stdout, stderr buffer
	interrupt      context.CancelFunc
	status         chan int // receives the exit status
}

func start(t *testing.T, addr, line string, more ...string) *command {
	t.Helper()
	return startCLI(t, program{environ: environment(addr)}, line, more...)
}

func startCLI(t *testing.T, p program, line string, more ...string) *command {
	t.Helper()
	ctx, interrupt := context.WithCancel(t.Context())
	t.Cleanup(interrupt)
	c := &command{t: t, interrupt: interrupt, status: make(chan int, 1)}
	p.stdout, p.stderr = &c.stdout, &c.stderr
	go func() { c.status <- p.run(ctx, append(strings.Fields(line), more...)) }()
	return c
}

// stop interrupts the command and expects an exit status.
func (c *command) stop(want int) {
	c.t.Helper()
	c.interrupt()
	c.wantStatus(want)
}

// wantStatus waits until the command exits.
func (c *command) wantStatus(want int) {
	c.t.Helper()
	select {
	case status := <-c.status:
		if status != want {
			c.t.Errorf("exit status %d, want %d: %s", status, want, c.stderr.String())
		}
	case <-time.After(20 * time.Second):
		c.t.Fatalf("the command does not end: %s", c.stderr.String())
	}
}

// buffer keeps the output of a command that may still run.
type buffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *buffer) Write(text []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(text)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// waitFor waits until the buffer contains the text.
func (b *buffer) waitFor(t *testing.T, text string) {
	t.Helper()
	eventually(t, func() error {
		if got := b.String(); !strings.Contains(got, text) {
			return fmt.Errorf("%q is missing in %q", text, got)
		}
		return nil
	})
}

// waitForAll waits until the buffer contains exactly the text. A line break at the start of text is ignored.
func (b *buffer) waitForAll(t *testing.T, text string) {
	t.Helper()
	eventually(t, func() error {
		if got, want := b.String(), strings.TrimPrefix(text, "\n"); got != want {
			return fmt.Errorf("got\n%s\nwant\n%s", got, want)
		}
		return nil
	})
}

func eventually(t *testing.T, check func() error) {
	t.Helper()
	testutil.Eventually(t, 20*time.Second, check)
}

// findInstance returns an instance, or nil.
func findInstance(t *testing.T, addr, service, id string) *registry.Instance {
	t.Helper()
	client, err := apiclient.New(addr)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	response, err := apiclient.Do(t.Context(), client,
		apiclient.Discover(service, apiclient.Query{Status: registry.StatusAny}))
	if err != nil {
		return nil
	}
	for _, i := range response.Body.Instances {
		if i.ID == id {
			return i
		}
	}
	return nil
}

// waitForInstance waits until an instance is registered, or until it is deregistered.
func waitForInstance(t *testing.T, addr, service, id string, registered bool) {
	t.Helper()
	eventually(t, func() error {
		if i := findInstance(t, addr, service, id); (i != nil) != registered {
			return fmt.Errorf("the instance is %v", i)
		}
		return nil
	})
}

// unusedAddress returns the URL of a port on which nothing listens.
func unusedAddress(t *testing.T) string {
	t.Helper()
	return "http://" + testutil.FreeAddress(t)
}

// timeoutAfterConnecting leaves a command on a busy machine the time to connect. A timeout before
// that means that the node is unreachable, which has another exit status.
const timeoutAfterConnecting = " --timeout 1s"

// listen returns a listener that accepts connections, as the kernel does, but never responds.
func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// serveHandler returns the URL of a server.
func serveHandler(t *testing.T, handle nethttp.HandlerFunc) string {
	t.Helper()
	s := httptest.NewServer(handle)
	t.Cleanup(s.Close)
	return s.URL
}

// serveJSON responds to every request with a body.
func serveJSON(t *testing.T, body any) string {
	t.Helper()
	return serveHandler(t, func(w nethttp.ResponseWriter, _ *nethttp.Request) {
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(body); err != nil {
			t.Error(err)
		}
	})
}

// serveProblem responds to every request with a problem.
func serveProblem(t *testing.T, p *api.Problem) string {
	t.Helper()
	return serveHandler(t, problemHandler(t, p))
}

func problemHandler(t *testing.T, p *api.Problem) nethttp.HandlerFunc {
	return func(w nethttp.ResponseWriter, _ *nethttp.Request) {
		w.Header().Set("Content-Type", api.TypeProblem)
		w.WriteHeader(p.Status)
		if err := json.NewEncoder(w).Encode(p); err != nil {
			t.Error(err)
		}
	}
}

// serveCluster returns the URL of a real node with an empty log in memory.
func serveCluster(t *testing.T, options ...func(*node.Config)) string {
	t.Helper()
	return serveNode(t, newLog(t).Join("n1", "", options...)).URL
}

func newLog(t *testing.T) *memlog.Log {
	log := memlog.New("C1")
	t.Cleanup(log.Close)
	return log
}

func serveNode(t *testing.T, m *memlog.Member) *httptest.Server {
	t.Helper()
	s := newNodeServer(t, m)
	s.Start()
	return s
}

// newNodeServer returns a server that has not started. Like a frozen node, it accepts connections.
func newNodeServer(t *testing.T, m *memlog.Member) *httptest.Server {
	t.Helper()
	front, err := http.New(http.Config{Node: m.Node})
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(front.Handler())
	t.Cleanup(s.Close)
	return s
}

// exitOnRequest returns a shell command that runs until exit is called.
func exitOnRequest(t *testing.T) (script string, exit func()) {
	dir := t.TempDir()
	return "while [ -e '" + dir + "' ]; do sleep 0.05; done", func() {
		if err := os.Remove(dir); err != nil {
			t.Error(err)
		}
	}
}

// stubServer serves nothing. It shows how muster server and muster dev configure and close a server, and lets it fail.
type stubServer struct {
	failed chan error

	mu         sync.Mutex
	closeCalls int
}

func newStubServer() *stubServer { return &stubServer{failed: make(chan error, 1)} }

func (n *stubServer) URL() string          { return "http://127.0.0.1:7300" }
func (n *stubServer) HTTPAddr() string     { return "127.0.0.1:7300" }
func (n *stubServer) GossipAddr() string   { return "127.0.0.1:7302" }
func (n *stubServer) DNSAddr() string      { return "127.0.0.1:7303" }
func (n *stubServer) Ready() error         { return nil }
func (n *stubServer) Failed() <-chan error { return n.failed }

func (n *stubServer) Close(ctx context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closeCalls++
	return ctx.Err()
}

func (n *stubServer) wantCloseCalls(t *testing.T, want int) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closeCalls != want {
		t.Errorf("the node was closed %d times, want %d", n.closeCalls, want)
	}
}

// startStubs returns a nodeadmin.StartFunc that starts these nodes in order, and fails after the last. It sends each
// configuration to the channel.
func startStubs(nodes ...*stubServer) (nodeadmin.StartFunc, <-chan server.Config) {
	configs := make(chan server.Config, len(nodes))
	started := 0
	return func(_ context.Context, c server.Config) (nodeadmin.RunningServer, error) {
		if started == len(nodes) {
			return nil, errors.New("too many nodes")
		}
		configs <- c
		started++
		return nodes[started-1], nil
	}, configs
}

// wantNoTemporaryFiles expects that TMPDIR is empty.
func wantNoTemporaryFiles(t *testing.T) {
	t.Helper()
	if files, err := os.ReadDir(os.TempDir()); err != nil || len(files) > 0 {
		t.Errorf("temporary files: %v %v, want none", files, err)
	}
}
