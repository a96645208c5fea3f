package testcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

// Process is a muster server that runs as a process of its own. Use it in one goroutine at a time.
type Process struct {
	Name    string
	HTTP    string // base URL of the API
	Gossip  string // gossip address
	DataDir string
	PKI     string // directory of the CA, as 'muster tls init' makes it; "" unless the node is [Secure]

	t       testing.TB
	args    []string
	env     []string // see [Process.SetEnv]
	prefix  []string // see [Process.SetPrefix]
	binary  string   // see [Process.SetBinary]
	overlay string   // see [Process.SetOverlay]
	clock   string   // see [Process.SetClock]
	logPath string
	log     *os.File
	paused  bool
	command *exec.Cmd     // nil while the process does not run
	exited  chan struct{} // closed after waitErr was set
	waitErr error
}

// Processes is a cluster of server processes.
type Processes struct {
	Nodes []*Process
	t     testing.TB
}

// StableLeader is a flag for tests that fail after an unplanned election. By default, a leader steps down after 500 ms
// without a majority, which can happen on a busy machine. With the flag, it waits for 1.5 s.
const StableLeader = "--raft-multiplier=3"

// StartProcesses starts a cluster of n servers with more flags for each, and waits until all are ready. They are killed
// after the test. If the test has failed, it logs where the data directories and logs are.
func StartProcesses(t testing.TB, n int, flags ...string) *Processes {
	t.Helper()
	return StartProcessesWithData(t, dataDirs(tempDir(t), n), flags...)
}

// StartProcessesWithData is like [StartProcesses] with a given data directory for each node.
func StartProcessesWithData(t testing.TB, data []string, flags ...string) *Processes {
	t.Helper()
	c := prepareProcesses(t, data, append([]string{"--bootstrap-expect", fmt.Sprint(len(data))}, flags...))
	for _, p := range c.Nodes {
		p.Start()
	}
	c.AwaitReady()
	awaitStartRecords(t, c.URLs())
	return c
}

// PrepareProcesses is like [StartProcesses], but it does not start the servers.
// The flags must say how they form a cluster.
func PrepareProcesses(t testing.TB, n int, flags ...string) *Processes {
	t.Helper()
	return prepareProcesses(t, dataDirs(tempDir(t), n), flags)
}

func prepareProcesses(t testing.TB, data, flags []string) *Processes {
	t.Helper()
	c := &Processes{t: t}
	logs := tempDir(t)
	var gossip []string
	for range data {
		gossip = append(gossip, testutil.FreeAddress(t))
	}
	for i := range data {
		at := addresses{testutil.FreeAddress(t), testutil.FreeAddress(t), gossip[i]}
		c.Nodes = append(c.Nodes,
			newProcess(t, logs, data[i], fmt.Sprintf("n%d", i+1), at, append(joinFlags(gossip), flags...)))
	}
	return c
}

// StartProcess starts a single server and does not wait until it is ready.
func StartProcess(t testing.TB, flags ...string) *Process {
	t.Helper()
	dir := tempDir(t)
	at := addresses{testutil.FreeAddress(t), testutil.FreeAddress(t), testutil.FreeAddress(t)}
	p := newProcess(t, dir, filepath.Join(dir, "n1"), "n1", at, flags)
	p.Start()
	return p
}

func dataDirs(dir string, n int) (dirs []string) {
	for i := range n {
		dirs = append(dirs, filepath.Join(dir, fmt.Sprintf("n%d", i+1)))
	}
	return dirs
}

func joinFlags(gossip []string) []string { return []string{"--join", strings.Join(gossip, ",")} }

// tempDir returns a directory that is deleted after the test, unless the test has failed.
func tempDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "muster-test")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("data directories and logs: %s", dir)
			return
		}
		_ = os.RemoveAll(dir)
	})
	return dir
}

type addresses struct{ http, peer, gossip string }

func newProcess(t testing.TB, logs, data, name string, at addresses, flags []string) *Process {
	t.Helper()
	p := &Process{Name: name, Gossip: at.gossip, DataDir: data, t: t, logPath: filepath.Join(logs, name+".log")}
	p.args = append([]string{
		"server", "--node-id", name, "--data-dir", p.DataDir,
		"--http-addr", at.http, "--peer-addr", at.peer, "--gossip-addr", at.gossip,
	}, flags...)
	if n := slices.Index(p.args, Secure); n >= 0 {
		p.PKI = filepath.Join(logs, "pki")
		p.args[n] = "--tls-dir=" + p.issueCertificate()
	}
	p.setHTTP(at.http)
	var err error
	if p.log, err = os.OpenFile(p.logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Kill()
		_ = p.log.Close()
		if b, err := os.ReadFile(p.logPath); err == nil && hasDataRace(string(b)) {
			p.t.Errorf("data race in %s, see %s", p.Name, p.logPath)
		}
	})
	return p
}

// hasDataRace reports whether the race detector has found a data race, other than a harmless one in Raft v1.8.0: after
// the address of a server has changed, updateLastAppended reads the server's id, which never changes, without a lock.
func hasDataRace(log string) bool {
	for report := range strings.SplitSeq(log, "==================") {
		if strings.Contains(report, "DATA RACE") && !strings.Contains(report, "raft.updateLastAppended()") {
			return true
		}
	}
	return false
}

// Start starts the process, which must not be running.
func (p *Process) Start() {
	p.t.Helper()
	line := slices.Concat(p.prefix, []string{cmp.Or(p.binary, buildBinary(p.t, p.overlay))}, p.args)
	p.command = exec.CommandContext(context.Background(), line[0], line[1:]...)
	p.command.Stdout, p.command.Stderr = p.log, p.log
	// A data race does not change the exit status; see hasDataRace.
	p.command.Env = append(os.Environ(), "GORACE=exitcode=0")
	p.command.Env = append(p.command.Env, p.env...)
	if p.clock != "" {
		p.command.Env = append(p.command.Env, clockVariable+"="+p.clock)
	}
	p.command.SysProcAttr = processAttributes()
	if err := p.command.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.exited, p.paused = make(chan struct{}), false
	go func(command *exec.Cmd, exited chan struct{}) {
		p.waitErr = command.Wait()
		close(exited)
	}(p.command, p.exited)
}

// SetEnv sets more variables, as NAME=value, for the next starts.
func (p *Process) SetEnv(variables ...string) { p.env = variables }

// SetBinary sets another build of muster for the next starts. An empty path means that of this source.
func (p *Process) SetBinary(path string) { p.binary = path }

// SetPrefix sets a command that starts the binary for the next starts. It must keep the process ID, as nsenter does.
func (p *Process) SetPrefix(command ...string) { p.prefix = command }

// Kill kills the process with SIGKILL, if it is running.
func (p *Process) Kill() {
	if p.command == nil {
		return
	}
	_ = p.command.Process.Kill()
	<-p.exited
	p.command = nil
}

// Stop sends SIGTERM and waits until the process exits. It returns an error if the exit status is not 0.
func (p *Process) Stop() error {
	p.t.Helper()
	p.signal(syscall.SIGTERM)
	select {
	case <-p.exited:
	case <-time.After(timeout):
		p.t.Errorf("%s did not stop within %s", p.Name, timeout)
		p.Kill()
	}
	p.command = nil
	return p.waitErr
}

// AwaitExit waits until the process exits by itself, and returns its exit status.
func (p *Process) AwaitExit() int {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(timeout):
		p.t.Fatalf("%s is still running after %s\n%s", p.Name, timeout, p.Log())
	}
	status := p.command.ProcessState.ExitCode()
	p.command = nil
	return status
}

// Pause pauses the process with SIGSTOP. On Linux, it waits until all threads have stopped.
func (p *Process) Pause() {
	p.t.Helper()
	p.signal(syscall.SIGSTOP)
	p.paused = true
	pollOrFail(p.t, func(context.Context) error { return checkStopped(p.PID()) })
}

// checkStopped returns an error if /proc shows a thread of the process that has not stopped. One thread receives
// SIGSTOP, and the others keep running while it waits for a CPU or for the disk.
func checkStopped(pid int) error {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid)) // The pattern is valid.
	for _, path := range threads {
		if status, err := os.ReadFile(path); err == nil && !strings.Contains(string(status), "State:\tT") {
			return fmt.Errorf("%s shows a thread that has not stopped", path)
		}
	}
	return nil
}

// Resume continues a paused process.
func (p *Process) Resume() {
	p.t.Helper()
	p.signal(syscall.SIGCONT)
	p.paused = false
}

func (p *Process) signal(s os.Signal) {
	p.t.Helper()
	if err := p.command.Process.Signal(s); err != nil {
		p.t.Fatal(err)
	}
}

// Running reports whether the process exists. It may be paused.
func (p *Process) Running() bool {
	if p.command == nil {
		return false
	}
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// PID returns the process id, or 0 if the process does not run.
func (p *Process) PID() int {
	if p.command == nil {
		return 0
	}
	return p.command.Process.Pid
}

// Log returns the output of the process, of earlier runs too.
func (p *Process) Log() string {
	b, err := os.ReadFile(p.logPath)
	if err != nil {
		p.t.Fatal(err)
	}
	return string(b)
}

// Wipe deletes the data directory. The process must not run.
func (p *Process) Wipe() {
	p.t.Helper()
	if err := os.RemoveAll(p.DataDir); err != nil {
		p.t.Fatal(err)
	}
}

// AddFlags adds flags for the next start. If a flag is set twice, the last value counts.
func (p *Process) AddFlags(flags ...string) { p.args = append(p.args, flags...) }

// SetOverlay sets an overlay from [patch.WriteOverlay] with which the binary is built for the next start. An empty
// overlay means the unchanged source.
func (p *Process) SetOverlay(path string) { p.overlay = path }

// AwaitReady waits until the node is ready, or until ctx ends.
func (p *Process) AwaitReady(ctx context.Context) error {
	return Poll(ctx, func(ctx context.Context) error {
		response, err := Get(ctx, p.HTTP+"/readyz")
		if err == nil && response.Status != 200 {
			err = fmt.Errorf("%s is not ready: %s", p.Name, response.Body)
		}
		return err
	})
}

// AwaitReady waits until all running nodes are ready.
func (c *Processes) AwaitReady() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	for _, p := range c.Nodes {
		if !p.Running() {
			continue
		}
		if err := p.AwaitReady(ctx); err != nil {
			c.t.Fatalf("%s: %v\n%s", p.Name, err, p.Log())
		}
	}
}

// Leader returns the running node that reports to be the leader. It waits for an election if necessary.
func (c *Processes) Leader() *Process {
	c.t.Helper()
	var leader *Process
	pollOrFail(c.t, func(ctx context.Context) error {
		for _, p := range c.Nodes {
			if p.paused || !p.Running() {
				continue
			}
			if s, err := NodeStatus(ctx, p.HTTP); err == nil && s.State == "leader" {
				leader = p
				return nil
			}
		}
		return errors.New("no node is the leader")
	})
	return leader
}

// URLs returns the base URLs of all nodes.
func (c *Processes) URLs() (urls []string) {
	for _, p := range c.Nodes {
		urls = append(urls, p.HTTP)
	}
	return urls
}

// Others returns all nodes except one.
func (c *Processes) Others(except *Process) (others []*Process) {
	for _, p := range c.Nodes {
		if p != except {
			others = append(others, p)
		}
	}
	return others
}

// Add starts one more server that joins the cluster, and does not wait until it is ready.
func (c *Processes) Add(flags ...string) *Process {
	c.t.Helper()
	p := c.Prepare(flags...)
	p.Start()
	return p
}

// Prepare is like [Processes.Add], but it does not start the server.
func (c *Processes) Prepare(flags ...string) *Process {
	c.t.Helper()
	first := c.Nodes[0]
	name := fmt.Sprintf("n%d", len(c.Nodes)+1)
	at := addresses{testutil.FreeAddress(c.t), testutil.FreeAddress(c.t), testutil.FreeAddress(c.t)}
	p := newProcess(c.t, filepath.Dir(first.logPath), filepath.Join(filepath.Dir(first.DataDir), name), name, at,
		append(joinFlags(c.gossip()), flags...))
	c.Nodes = append(c.Nodes, p)
	return p
}

func (c *Processes) gossip() (addresses []string) {
	for _, p := range c.Nodes {
		addresses = append(addresses, p.Gossip)
	}
	return addresses
}
