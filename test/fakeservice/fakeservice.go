// Package fakeservice runs fake service instances for tests. Each instance is a separate process,
// so a test can kill it, start it in a network namespace, or start it with 'muster run'.
//
// An instance returns its version in response to an HTTP request for any path, and also answers
// gRPC health checks. Use [Behavior] to inject delays or failures.
//
// To use the package, call [subprocess.RunRole] from TestMain, passing a map from [Role] to [Run].
package fakeservice

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/test/subprocess"
)

// Role is the name of the role [Run].
const Role = "fakeservice"

// HeaderCallID is a header with which a test can find its call in [Instance.Calls].
const HeaderCallID = "Call-Id"

// PathHeartbeat responds with the time of the last heartbeat of a registered instance, in JSON.
// It does not count as a call.
const PathHeartbeat = "/heartbeat"

const startTimeout = time.Minute

// Config configures an instance. The zero value listens on a free port of loopback, and responds at once.
type Config struct {
	Listen       string
	Prefix       []string      // a command that starts the process, such as nsenter
	Record       bool          // whether [Instance.Calls] has the calls
	Profiles     string        // listen address for Go's profiles
	Registration *Registration // nil if the instance does not use the SDK
	Behavior
}

// Registration says how an instance registers with the SDK. After SIGTERM, it drains.
type Registration struct {
	Nodes   []string
	Service string
	TTL     time.Duration

	// CAFile and Token are for a secure cluster. The instance then has an identity, and accepts mutual TLS.
	CAFile, Token string
}

// Call is a call that an instance has begun to handle.
// It is recorded even if the instance is killed before it responds.
type Call struct {
	At       time.Time
	From, To string // IP addresses
	ID       string // see [HeaderCallID]
}

// message is what the process sends: a call, or else that it is ready.
type message struct {
	Call        *Call
	ID, Address string
}

// Instance is the process of an instance. Calls is safe for concurrent use, the other methods are not.
type Instance struct {
	ID      string // in the registry; empty without a [Registration]
	Address string // with the port

	process   *subprocess.Process
	receiving sync.WaitGroup

	mu    sync.Mutex
	calls []Call
}

// Start starts an instance, and waits until it listens and is registered. It is killed at the end of the test.
func Start(t testing.TB, c Config) *Instance {
	t.Helper()
	i := &Instance{process: subprocess.StartWithPrefix(t, c.Prefix, Role)}
	t.Cleanup(i.Kill)
	if err := i.process.Send(c); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(startTimeout, i.process.Kill).Stop()
	ready, err := i.recordCalls() // Calls can arrive before the instance knows that it is registered.
	if err != nil {
		t.Fatalf("an instance does not start: %v", err)
	}
	i.ID, i.Address = ready.ID, ready.Address
	i.receiving.Go(func() { _, _ = i.recordCalls() })
	return i
}

// recordCalls returns at the first message that is no call, or when the process has exited.
func (i *Instance) recordCalls() (message, error) {
	for {
		var m message
		if err := i.process.Receive(&m); err != nil || m.Call == nil {
			return m, err
		}
		i.mu.Lock()
		i.calls = append(i.calls, *m.Call)
		i.mu.Unlock()
	}
}

// Calls returns the recorded calls. While the instance runs, the newest ones may be missing.
func (i *Instance) Calls() []Call {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Clone(i.calls)
}

// SetBehavior replaces the behavior. It does not wait until the instance follows it.
func (i *Instance) SetBehavior(b Behavior) error { return i.process.Send(b) }

// PID returns the ID of the process, or of the command in [Config.Prefix].
func (i *Instance) PID() int { return i.process.PID() }

// Kill kills the process with SIGKILL, if it is running.
func (i *Instance) Kill() {
	i.process.Kill()
	i.receiving.Wait()
}

// Terminate sends SIGTERM, and waits until the instance has drained and finished its calls.
// It returns an error if that has failed.
func (i *Instance) Terminate() error {
	defer i.receiving.Wait()
	return i.process.Terminate()
}
