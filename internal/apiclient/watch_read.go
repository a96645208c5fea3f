package apiclient

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// readPastUnresponsiveNode is like read, but changes to another node if that responds before w.node does. It asks the others with a
// read: a second stream would be one more watch for drains to wait for.
func (w *Watcher) readPastUnresponsiveNode(ctx context.Context) (opened bool, err error) {
	first, leave := context.WithCancel(ctx)
	defer leave()
	var faster *endpoint
	stopSearch := concurrent.Start(ctx, func(ctx context.Context) {
		if faster = w.findFasterNode(ctx); faster != nil {
			leave()
		}
	})
	opened, err = w.read(first, stopSearch)
	stopSearch()
	if faster == nil {
		return opened, err
	}
	w.Client.nodeFailed(w.node, err)
	w.node = faster
	return w.read(ctx, func() {})
}

// findFasterNode waits for the hedge delay, and then returns the first node besides w.node that responds to a read, or nil.
func (w *Watcher) findFasterNode(ctx context.Context) *endpoint {
	if !w.Client.hedge {
		return nil
	}
	call := w.Request.probe(0).WithTimeout(slowClusterTimeout).request
	delay, _ := w.Client.hedgeTimes(ctx, call, 1)
	if w.failures >= w.Client.endpoints.count() { // After an outage, all clients return together.
		delay = max(delay, maxWatchDelay/2)
	}
	if !concurrent.Sleep(ctx, delay) {
		return nil
	}
	others := w.otherNodes()
	if len(others) == 0 {
		return nil
	}
	response, node, err := sendToNodes[struct{}](ctx, w.Client, call, others)
	if response.Cluster == "" || err != nil && !errors.Is(err, registry.ErrServiceNotFound) {
		return nil
	}
	return node
}

// read reads events from w.node and updates w.At. It calls onOpen when the node has accepted the watch.
func (w *Watcher) read(ctx context.Context, onOpen func()) (opened bool, err error) {
	node, call := w.node.url, w.Request.request(w.At)
	timeout := w.Client.tryTimeout(call)
	if w.Client.endpoints.mayBeBalancer() && w.failures <= 1 && w.Client.latencies.expected(localRead) < localHedgeDelay {
		timeout = call.timeout // The search for a faster node does not help behind a load balancer.
	}
	ctx, idle := newIdleTimer(ctx, timeout)
	defer idle.stop()
	_, err = w.Client.roundTrip(ctx, node, call, func(response *http.Response) error {
		idle.reset(watchIdleTimeout)
		if onOpen(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
		opened, w.cluster = true, response.Header.Get(api.HeaderCluster)
		lines := bufio.NewScanner(response.Body)
		lines.Buffer(nil, maxEventSize)
		lines.Split(splitLines(func() { idle.reset(watchIdleTimeout) }))
		for lines.Scan() {
			idle.pause() // The time that Handle takes does not count.
			if err := w.handleLine(ctx, lines.Bytes()); err != nil {
				return err
			}
			idle.reset(watchIdleTimeout)
		}
		if err := lines.Err(); err != nil {
			return fmt.Errorf("the watch on %s failed: %w", node, rootCause(ctx, err))
		}
		return fmt.Errorf("%s ended the watch", node)
	})
	return opened, err
}

func (w *Watcher) handleLine(ctx context.Context, line []byte) error {
	concurrent.Notify(w.Client.refresher.used)
	var e api.Event
	if err := json.Unmarshal(line, &e); err != nil || e.Event == "" {
		return fmt.Errorf("%s sent an invalid event; is it a Muster node? %.80q", w.Node(), line)
	}
	// The session may have switched to another cluster since the watch started.
	if expected, _ := w.Client.LastSeen(); w.cluster != "" && w.cluster != expected {
		return &clusterMismatchError{node: w.Node(), actual: w.cluster, expected: expected}
	}
	if err := w.Handle(e); err != nil {
		return err
	}
	if e.ID != nil {
		w.At = Position{Known: true, Index: *e.ID, Cluster: w.cluster}
		if w.failures > 0 {
			w.failures = 0
			concurrent.Notify(w.Client.refresher.failed) // A node has failed, and the registry responds again.
		}
	}
	return w.checkAge(ctx, e)
}

// splitLines returns a [bufio.SplitFunc] that drops an incomplete last line. It calls progress for every progressSize
// bytes of a long line.
func splitLines(progress func()) bufio.SplitFunc {
	searched, reported := 0, 0
	return func(data []byte, atEOF bool) (advance int, line []byte, err error) {
		if end := bytes.IndexByte(data[searched:], '\n'); end >= 0 {
			end += searched
			searched, reported = 0, 0
			return end + 1, data[:end], nil
		}
		if len(data) >= maxEventSize {
			return 0, nil, newTooLargeError(data, maxEventSize)
		}
		if atEOF && len(data) > 0 {
			return 0, nil, io.ErrUnexpectedEOF
		}
		if searched = len(data); searched-reported >= progressSize {
			reported = searched
			progress()
		}
		return 0, nil, nil
	}
}

// checkAge returns an error if an event says that the state of the node is old, and another node has a recent one. Without
// such a node the watch stays where it is, because all nodes have lost the leader.
func (w *Watcher) checkAge(ctx context.Context, e api.Event) error {
	var bookmark api.Bookmark
	if e.Event == api.EventBookmark {
		_ = json.Unmarshal(e.Data, &bookmark) // An invalid one has no age.
	}
	if bookmark.Age == nil || time.Duration(*bookmark.Age) <= MaxWatchAge {
		return nil
	}
	_, err := Do(ctx, w.Client, w.Request.probe(MaxWatchAge/2))
	if err == nil || errors.Is(err, registry.ErrServiceNotFound) {
		return errors.New("another node has a newer state")
	}
	return nil
}
