package healthchecks

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// instanceServerArgument is the first argument of a process that runs [runInstanceServer]. The addresses follow.
const instanceServerArgument = "instances"

// instances is a process that serves service instances. It passes all checks of /health. Checks of /toggle fail in every other
// second.
type instances struct {
	command *exec.Cmd
	ready   chan struct{}

	mu     sync.Mutex
	checks []receivedCheck
}

type receivedCheck struct {
	at       time.Time
	from, to string // addresses of the node and the instance
}

// startInstances starts a process on a host. The address ":80" means all addresses of the host.
func startInstances(t testing.TB, host *testcluster.Host, listen ...string) *instances {
	t.Helper()
	executable, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	i := &instances{ready: make(chan struct{})}
	i.command = host.Command(t.Context(), executable, append([]string{instanceServerArgument}, listen...)...)
	i.command.Stderr = os.Stderr
	out, err := i.command.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := i.command.Start(); err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	reading.Go(func() { i.readOutput(out) })
	t.Cleanup(func() {
		i.kill()
		reading.Wait()
		_ = i.command.Wait()
	})
	select {
	case <-i.ready:
	case <-time.After(20 * time.Second):
		t.Fatalf("the instances at %s do not start", listen)
	}
	return i
}

func (i *instances) kill() { _ = i.command.Process.Kill() }

const readyMessage = "ready"

func (i *instances) readOutput(out io.Reader) {
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if lines.Text() == readyMessage {
			close(i.ready)
			continue
		}
		var c receivedCheck
		var at int64
		if _, err := fmt.Sscan(lines.Text(), &at, &c.from, &c.to); err != nil {
			continue
		}
		c.at = time.Unix(0, at)
		i.mu.Lock()
		i.checks = append(i.checks, c)
		i.mu.Unlock()
	}
}

// checksBy returns the checks that arrived from a node after a time. A nil node means all nodes.
func (i *instances) checksBy(node *testcluster.Process, after time.Time) (checks []receivedCheck) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, c := range i.checks {
		if c.at.After(after) && (node == nil || c.from == nodeAddress(node)) {
			checks = append(checks, c)
		}
	}
	return checks
}

// runInstanceServer serves instances and writes a line for each check.
func runInstanceServer(out io.Writer, listen []string) error {
	failed := make(chan error)
	var mu sync.Mutex
	buffered := bufio.NewWriterSize(out, 64<<10)
	go func() {
		for range time.Tick(20 * time.Millisecond) {
			mu.Lock()
			err := buffered.Flush()
			mu.Unlock()
			if err != nil {
				failed <- err
			}
		}
	}()
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		now := time.Now()
		if r.URL.Path == "/toggle" && now.Unix()%2 == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		mu.Lock()
		defer mu.Unlock()
		_, _ = fmt.Fprintln(buffered, now.UnixNano(), hostOf(r.RemoteAddr), hostOf(local.String()))
	})
	for _, address := range listen {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
		go func() { failed <- server.Serve(listener) }()
	}
	mu.Lock()
	_, _ = fmt.Fprintln(buffered, readyMessage)
	mu.Unlock()
	return <-failed
}

func hostOf(address string) string { return address[:strings.LastIndexByte(address, ':')] }

// watcher records what a watch of a service shows.
type watcher struct {
	mu        sync.Mutex
	status    map[string]registry.Status // by instance
	changes   map[string]int             // by instance
	removed   []time.Time                // when an instance was no longer healthy
	preserved *api.Preservation
}

// watchService watches a service on a node until the test ends.
func watchService(t *testing.T, node *testcluster.Process, service string) *watcher {
	t.Helper()
	w := &watcher{status: map[string]registry.Status{}, changes: map[string]int{}}
	ctx, cancel := context.WithCancel(t.Context())
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, node.HTTP+"/v1/watch?service="+service, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Accept", "application/x-ndjson")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	reading.Go(func() {
		defer func() { _ = response.Body.Close() }()
		for events := json.NewDecoder(response.Body); ; {
			var e watchEvent
			if events.Decode(&e) != nil {
				return
			}
			w.record(&e)
		}
	})
	t.Cleanup(func() {
		cancel()
		reading.Wait()
	})
	return w
}

type watchEvent struct {
	Event string
	Data  struct {
		Instances, Upserted []registry.Instance
		Preserved           *api.Preservation
	}
}

func (w *watcher) record(e *watchEvent) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if e.Event != "snapshot" && e.Event != "delta" {
		return
	}
	w.preserved = e.Data.Preserved
	for _, i := range append(e.Data.Instances, e.Data.Upserted...) {
		before, known := w.status[i.ID]
		w.status[i.ID] = i.Status
		if !known || before == i.Status {
			continue
		}
		w.changes[i.ID]++
		if before == registry.Healthy {
			w.removed = append(w.removed, time.Now())
		}
	}
}

// maxRemovedWithin returns how many instances were taken out at most within any period of a length.
func (w *watcher) maxRemovedWithin(d time.Duration) (most int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for first, start := range w.removed {
		n := 0
		for _, at := range w.removed[first:] {
			if at.Sub(start) < d {
				n++
			}
		}
		most = max(most, n)
	}
	return most
}

// preservedReason returns why instances are preserved, or "" if none is.
func (w *watcher) preservedReason() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.preserved == nil {
		return ""
	}
	return w.preserved.Reason
}

func (w *watcher) statusChanges(id string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.changes[id]
}
