package demo

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
)

// nodeQueryTimeout limits a request about the state of a node.
const nodeQueryTimeout = time.Second

// Node is a muster server process. Set the exported fields before [StartCluster].
// The addresses are host:port.
type Node struct {
	Name                    string
	HTTP, Peer, Gossip, DNS string
	AllowedHosts            []string

	client  *apiclient.Client
	process *os.Process
	exited  chan struct{}
}

// URL returns the base URL of the node's API.
func (n *Node) URL() string { return "http://" + n.HTTP }

// Running reports whether the process exists.
func (n *Node) Running() bool {
	select {
	case <-n.exited:
		return false
	default:
		return n.process != nil
	}
}

// kill sends SIGKILL to the process and waits until it has exited.
func (n *Node) kill() {
	if n.Running() {
		_ = n.process.Kill()
		<-n.exited
	}
}

// Ready reports whether the node knows a leader, has caught up and has become a voter.
func (n *Node) Ready(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL()+api.PathReadyz, http.NoBody)
	if err != nil {
		return false
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return false
	}
	_ = response.Body.Close()
	return response.StatusCode == http.StatusOK
}

func (n *Node) isLeader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, nodeQueryTimeout)
	defer cancel()
	self, err := apiclient.Do(ctx, n.client, apiclient.GetSelf(""))
	return err == nil && self.Body.State == api.StateLeader
}

// Cluster runs nodes as child processes of this binary. The processes and their data are removed
// when this process exits, even after SIGKILL. The methods are not safe for concurrent use.
type Cluster struct {
	Nodes []*Node
	Dir   string // has the data directories and the logs

	killer  *exitHook // kills its process group, which the nodes join
	remover *exitHook // deletes Dir; the nodes inherit its pipe, so it also waits for their exit
}

// StartCluster starts the nodes and waits until all are ready. The context limits only the start.
func StartCluster(ctx context.Context, nodes []*Node) (*Cluster, error) {
	dir, err := os.MkdirTemp("", "muster-demo-")
	if err != nil {
		return nil, fmt.Errorf("create temporary directory: %w; set TMPDIR to use a different location", err)
	}
	c := &Cluster{Nodes: nodes, Dir: dir}
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) (err error) {
	if c.remover, err = startExitHook(`command -p rm -rf -- "$1"`, c.Dir); err != nil {
		return err
	}
	if c.killer, err = startExitHook("kill -s KILL 0"); err != nil {
		return err
	}

	for _, n := range c.Nodes {
		options := apiclient.Options{Addresses: []string{n.HTTP}, Pinned: true}
		if n.client, err = apiclient.NewWith(options); err != nil {
			return err
		}
		if err := c.StartNode(n); err != nil {
			return err
		}
	}
	if err := c.Wait(ctx, func() bool { return c.Ready(ctx) }); err != nil {
		return fmt.Errorf("start nodes: %w", err)
	}

	// The user opens the dashboard of the first node, and should see there how the leader is
	// killed. So another node must be the leader. The demo also works if the transfer fails.
	if first := c.Nodes[0]; first.isLeader(ctx) {
		_, _ = apiclient.Do(ctx, first.client, apiclient.TransferLeadership(""))
	}
	return nil
}

// StartNode starts a node that is not running, and does not wait until it is ready.
func (c *Cluster) StartNode(n *Node) error {
	binary, err := os.Executable()
	if err != nil {
		return err
	}
	log, err := os.OpenFile(c.logPath(n), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()

	command := exec.Command(binary, "server", //nolint:noctx // Close kills it
		"--node-id", n.Name,
		"--data-dir", filepath.Join(c.Dir, n.Name),
		"--zone", zone(slices.Index(c.Nodes, n)),
		"--http-addr", n.HTTP,
		"--peer-addr", n.Peer,
		"--gossip-addr", n.Gossip,
		"--dns-addr", n.DNS,
		"--bootstrap-expect", strconv.Itoa(len(c.Nodes)),
	)
	for _, other := range c.Nodes {
		command.Args = append(command.Args, "--join", other.Gossip)
	}
	for _, name := range n.AllowedHosts {
		command.Args = append(command.Args, "--allowed-host", name)
	}

	// Settings for the user's own nodes must not apply.
	command.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "MUSTER_") })
	// The demo kills its nodes, so they must not keep their spans for the usual 5 s.
	// If the user sets the variable, that value applies.
	command.Env = append([]string{"OTEL_BSP_SCHEDULE_DELAY=200"}, command.Env...)

	command.Stdout = log
	command.Stderr = log
	command.ExtraFiles = []*os.File{c.remover.pipe}
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: c.killer.shell.Process.Pid}
	if err := command.Start(); err != nil {
		return fmt.Errorf("start node %s: %w", n.Name, err)
	}

	exited := make(chan struct{})
	n.process = command.Process
	n.exited = exited
	go func() {
		_ = command.Wait()
		close(exited)
	}()
	return nil
}

// URLs returns the base URLs of the nodes.
func (c *Cluster) URLs() (urls []string) {
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	return urls
}

func (c *Cluster) logPath(n *Node) string { return filepath.Join(c.Dir, n.Name+".log") }

// Wait polls until done returns true. It returns an error if ctx ends or a running node exits
// before that.
func (c *Cluster) Wait(ctx context.Context, done func() bool) error {
	running := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return !n.Running() })
	for !done() {
		if !concurrent.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
		for _, n := range running {
			if !n.Running() {
				log, _ := os.ReadFile(c.logPath(n))
				lines := strings.Split(strings.TrimSpace(string(log)), "\n")
				return fmt.Errorf("node %s exited: %s", n.Name, lines[len(lines)-1])
			}
		}
	}
	return nil
}

// Ready reports whether all nodes are ready. Then the cluster survives the loss of one.
func (c *Cluster) Ready(ctx context.Context) bool {
	return !slices.ContainsFunc(c.Nodes, func(n *Node) bool { return !n.Running() || !n.Ready(ctx) })
}

// Leader returns the node that reports to be the leader, or nil.
func (c *Cluster) Leader(ctx context.Context) *Node {
	for _, n := range c.Nodes {
		if n.Running() && n.isLeader(ctx) {
			return n
		}
	}
	return nil
}

// KillLeader kills the leader and returns it. If there is no leader or the cluster could lose its
// quorum, it returns nil.
func (c *Cluster) KillLeader(ctx context.Context) *Node {
	leader := c.Leader(ctx)
	if leader == nil || !c.Ready(ctx) {
		return nil
	}
	leader.kill()
	return leader
}

// Close kills the nodes and deletes their data.
func (c *Cluster) Close() error {
	for _, n := range c.Nodes {
		n.kill()
		if n.client != nil {
			n.client.Close()
		}
	}
	for _, hook := range []*exitHook{c.killer, c.remover} {
		if hook != nil {
			_ = hook.pipe.Close()
			_ = hook.shell.Wait()
		}
	}
	return os.RemoveAll(c.Dir)
}

// exitHook is a shell that runs a script when all copies of a pipe are closed. The kernel closes a
// process's copy when the process exits, even after SIGKILL. The shell has its own process group,
// so it gets no signals from the terminal.
type exitHook struct {
	shell *exec.Cmd
	pipe  *os.File
}

func startExitHook(script string, args ...string) (*exitHook, error) {
	read, write, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer func() { _ = read.Close() }()

	args = append([]string{"-c", "trap '' HUP INT TERM; read -r line; " + script, "sh"}, args...)
	shell := exec.Command("/bin/sh", args...) //nolint:noctx // must outlive this process
	shell.Stdin = read
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := shell.Start(); err != nil {
		err = fmt.Errorf("failed to start the demo's cleanup process: %w; try 'muster dev' instead", err)
		return nil, errors.Join(err, write.Close())
	}
	return &exitHook{shell: shell, pipe: write}, nil
}
