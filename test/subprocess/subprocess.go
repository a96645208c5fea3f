// Package subprocess re-executes the test binary as a child process in a given role, such as a
// service instance that the test can kill.
package subprocess

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"
)

const (
	// roleVariable is the environment variable that tells a child process its role.
	roleVariable = "MUSTER_TEST_ROLE"

	// exitTimeout is how long a child process may take to exit before it is killed.
	exitTimeout = time.Minute
)

// Role is the main function of a child process. It reads JSON values that the test sends and writes JSON values to the
// test. It should return when in reaches its end.
type Role func(in *json.Decoder, out *json.Encoder) error

// RunRole runs the role of this process if [Start] has started it, and returns false otherwise. Call it first in
// TestMain, and return if it returns true. If the role fails, RunRole panics, so that the exit status is not 0.
func RunRole(roles map[string]Role) bool {
	name, ok := os.LookupEnv(roleVariable)
	if !ok {
		return false
	}
	role, ok := roles[name]
	if !ok {
		panic(fmt.Sprintf("unknown role %q", name))
	}
	if err := role(json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)); err != nil {
		panic(fmt.Sprintf("role %s: %v", name, err))
	}
	return true
}

// Process is a child process: the test binary, started again with a role. Send, Receive and Kill may be called at the
// same time; otherwise, use a Process in one goroutine.
type Process struct {
	command *exec.Cmd
	stdin   io.Closer
	in      *json.Encoder
	out     *json.Decoder

	waitOnce sync.Once
	err      error
}

// Start starts a child process with a role and with more environment variables. Its standard error is that of the
// test. It is killed at the end of the test.
func Start(t testing.TB, role string, environment ...string) *Process {
	t.Helper()
	return StartWithPrefix(t, nil, role, environment...)
}

// StartWithPrefix is like [Start], but a command such as nsenter starts the test binary. That command gets the signals.
func StartWithPrefix(t testing.TB, prefix []string, role string, environment ...string) *Process {
	t.Helper()
	line := slices.Concat(prefix, os.Args[:1])
	command := exec.CommandContext(context.Background(), line[0], line[1:]...)
	command.Env = append(append(os.Environ(), roleVariable+"="+role), environment...)
	command.Stderr = os.Stderr
	stdin, err := command.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, childStdout, err := os.Pipe() // Wait would close the command's own pipe before the last value is read.
	if err != nil {
		t.Fatal(err)
	}
	command.Stdout = childStdout
	err = command.Start()
	_ = childStdout.Close()
	if err != nil {
		t.Fatal(err)
	}
	p := &Process{command: command, stdin: stdin, in: json.NewEncoder(stdin), out: json.NewDecoder(stdout)}
	t.Cleanup(func() {
		p.Kill()
		_ = stdout.Close()
	})
	return p
}

// Send sends a value to the process.
func (p *Process) Send(v any) error { return p.in.Encode(v) }

// Receive waits for the next value from the process. It returns io.EOF after the process has exited.
func (p *Process) Receive(into any) error { return p.out.Decode(into) }

// PID returns the ID of the process.
func (p *Process) PID() int { return p.command.Process.Pid }

// Kill kills the process with SIGKILL.
func (p *Process) Kill() {
	_ = p.command.Process.Kill()
	_ = p.wait()
}

// Stop closes the input of the process and waits until it exits. It returns an error if the exit status is not 0.
func (p *Process) Stop() error {
	_ = p.stdin.Close()
	return p.wait()
}

// Terminate sends SIGTERM to the process and waits until it exits. It returns an error if the exit status is not 0.
func (p *Process) Terminate() error {
	if err := p.command.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return p.wait()
}

func (p *Process) wait() error {
	p.waitOnce.Do(func() {
		timeout := time.AfterFunc(exitTimeout, func() { _ = p.command.Process.Kill() })
		defer timeout.Stop()
		p.err = p.command.Wait()
	})
	return p.err
}
