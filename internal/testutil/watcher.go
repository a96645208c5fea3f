package testutil

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

// Watcher watches one service on one node over HTTP, and acknowledges each event after it has read it. It neither
// reconnects nor changes the node. Its methods are safe for concurrent use.
type Watcher struct {
	Name string

	client       *http.Client
	node         string // base URL
	id           string // of the watch
	cancel       context.CancelFunc
	stopped      chan struct{}
	frozen       atomic.Bool
	received     atomic.Uint64
	acknowledged atomic.Uint64
}

// Watchers starts the watchers of a test, which share an HTTP client.
type Watchers struct {
	Client *http.Client // can be replaced before the first watcher starts
	t      testing.TB
}

// NewWatchers returns a Watchers without any watcher.
func NewWatchers(t testing.TB) *Watchers {
	transport := &http.Transport{MaxIdleConnsPerHost: 64}
	t.Cleanup(transport.CloseIdleConnections)
	return &Watchers{t: t, Client: &http.Client{Transport: transport}}
}

// Start starts to watch a service on the node with a base URL, after an index. It returns before the node has
// responded. The watch ends with the test at the latest.
func (ws *Watchers) Start(node, service, name string, index uint64) *Watcher {
	ctx, cancel := context.WithCancel(context.Background())
	w := &Watcher{Name: name, client: ws.Client, node: node, cancel: cancel, stopped: make(chan struct{})}
	query := url.Values{"service": {service}, "ack": {name}}
	if index > 0 {
		query.Set("index", strconv.FormatUint(index, 10))
	}
	ws.t.Cleanup(w.Stop)
	go func() {
		defer close(w.stopped)
		if err := w.run(ctx, query); err != nil && ctx.Err() == nil {
			ws.t.Logf("watcher %s: %v", name, err)
		}
	}()
	return w
}

// Received returns the index up to which the watcher has read all events.
func (w *Watcher) Received() uint64 { return w.received.Load() }

// Acknowledged returns the index up to which the node has accepted acknowledgements.
func (w *Watcher) Acknowledged() uint64 { return w.acknowledged.Load() }

// Freeze makes the watcher read and acknowledge nothing more. Its connection stays open.
func (w *Watcher) Freeze() { w.frozen.Store(true) }

// Stop closes the connection.
func (w *Watcher) Stop() {
	w.cancel()
	<-w.stopped
}

func (w *Watcher) run(ctx context.Context, query url.Values) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, w.node+"/v1/watch?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	request.Header.Set("Accept", "application/x-ndjson")
	response, err := w.client.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	lines := bufio.NewReader(response.Body)
	for {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return err
		}
		if w.frozen.Load() {
			<-ctx.Done()
			return nil
		}
		if err := w.handle(ctx, line); err != nil {
			return err
		}
	}
}

func (w *Watcher) handle(ctx context.Context, line []byte) error {
	var event struct {
		ID    *uint64
		Event string
		Data  struct{ Watch string }
	}
	if err := json.Unmarshal(line, &event); err != nil {
		return fmt.Errorf("%w in %q", err, line)
	}
	if event.Event == "hello" {
		w.id = event.Data.Watch
	}
	if event.ID == nil {
		return nil
	}
	w.received.Store(*event.ID)
	return w.acknowledge(ctx, *event.ID)
}

func (w *Watcher) acknowledge(ctx context.Context, index uint64) error {
	body := strings.NewReader(fmt.Sprintf(`{"index": %d}`, index))
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, w.node+"/v1/watch/"+w.id+"/ack", body)
	if err != nil {
		return err
	}
	request.Header.Set("X-Idempotency-Key", w.id) // lets net/http retry the request if the connection was just closed
	response, err := w.client.Do(request)
	if err != nil {
		return err
	}
	text, err := io.ReadAll(response.Body)
	_ = response.Body.Close()
	if err == nil && response.StatusCode != http.StatusNoContent {
		err = fmt.Errorf("acknowledge %d: %s: %s", index, response.Status, text)
	}
	if err == nil {
		w.acknowledged.Store(index)
	}
	return err
}
