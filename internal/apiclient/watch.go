package apiclient

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// watchIdleTimeout is how long a node may send nothing before the client tries another one. Nodes send a bookmark
	// every 15 s. Of a large event, each progressSize bytes reset the timeout.
	watchIdleTimeout = 20 * time.Second
	progressSize     = 64 << 10

	// maxEventSize is the limit for an event in bytes. An event can contain all instances of a service.
	maxEventSize = 64 << 20

	// The delay before another node is tried is random, up to a limit that starts at minWatchDelay and doubles with
	// each pass over all nodes. Many clients lose their watches at the same moment.
	minWatchDelay = 100 * time.Millisecond
	maxWatchDelay = 5 * time.Second

	// stableAfter is how long a watch must last before the delay starts at minWatchDelay again.
	stableAfter = maxWatchDelay

	// MaxWatchAge is how old the state of the watch's node may be before the client looks for a better node.
	MaxWatchAge = 10 * time.Second
)

// WatchRequest selects what to watch.
type WatchRequest struct {
	Services []string
	All      bool   // all services instead
	Query    Query  // an empty status selects all instances; watches cannot be linearizable
	Ack      string // name under which the client acknowledges events; empty if it does not
	Caller   string // name of the application in the list of watchers; can be empty
	MinIndex uint64 // minimum index of the first events; applies if the position names a cluster
}

// Position is a position in the event stream of a cluster. The zero Position is the start.
type Position struct {
	Known   bool // whether Index is set
	Index   uint64
	Cluster string
}

// request returns the call that continues a watch after a position.
func (w WatchRequest) request(after Position) request {
	query := queryOf(map[string]string{api.ParamCaller: w.Caller, api.ParamAck: w.Ack, api.ParamCluster: after.Cluster})
	maps.Copy(query, w.Query.values())
	for _, service := range w.Services {
		query.Add(api.ParamService, service)
	}
	if w.All {
		query.Set(api.ParamAll, "true")
	}
	if after.Known {
		query.Set(api.ParamIndex, strconv.FormatUint(after.Index, 10))
	}
	if after.Cluster != "" && w.MinIndex > 0 {
		query.Set(api.ParamMinIndex, strconv.FormatUint(w.MinIndex, 10))
		query.Set(api.ParamWait, sessionWait.String())
	}
	return request{method: http.MethodGet, path: api.PathWatch, query: query, accept: api.TypeNDJSON, timeout: localTimeout}
}

// probe returns a read that shows whether a node can serve the watch. A maxStale of 0 accepts a state of any age.
func (w WatchRequest) probe(maxStale time.Duration) Call[struct{}] {
	query := Query{Status: registry.StatusAny, MaxStale: maxStale}
	if w.All {
		return Call[struct{}]{ListServices(query).request}
	}
	return Call[struct{}]{query.read(api.PathService(w.Services[0]))}
}

// Watcher reads the event stream of one node after the other. The caller decides when to continue, and may change
// Request and At in between. A Watcher is not safe for concurrent use.
type Watcher struct {
	Request WatchRequest
	At      Position // updated by events with an id

	client   *Client
	node     *endpoint // the last one tried
	next     *endpoint // the next one, if already chosen
	cluster  string    // of node
	failures int       // since the last event with an id
	unstable int       // number of watches in a row that ended before stableAfter
}

// NewWatcher returns a watcher at the start of the event stream.
func NewWatcher(c *Client, w WatchRequest) *Watcher { return &Watcher{Request: w, client: c} }

// Node returns the base URL of the last node.
func (w *Watcher) Node() string { return w.node.url.String() }

// Cluster returns the id of the cluster whose events Run reads.
func (w *Watcher) Cluster() string { return w.cluster }

// Run reads events from one node until the connection fails, handle returns an error, or ctx ends. It returns the
// reason.
func (w *Watcher) Run(ctx context.Context, handle func(api.Event) error) error {
	concurrent.Notify(w.client.refresher.used)
	w.node, w.next = w.nextNode(), nil
	var started time.Time
	err := w.readPastUnresponsiveNode(ctx, func(e api.Event) error {
		concurrent.Notify(w.client.refresher.used)
		if started.IsZero() {
			started = time.Now()
		}
		if err := handle(e); err != nil {
			return err
		}
		if e.ID != nil && w.failures > 0 {
			w.failures = 0
			concurrent.Notify(w.client.refresher.failed) // A node has failed, and the registry responds again.
		}
		return w.checkAge(ctx, e)
	})
	if ctx.Err() != nil || errors.Is(err, errStopped) {
		return err
	}
	w.failures++
	if !started.IsZero() {
		w.unstable++
		if time.Since(started) >= stableAfter {
			w.unstable = 0
		}
	}
	w.next = w.client.nodeFailed(w.node, err)
	return err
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
	_, err := Do(ctx, w.client, w.Request.probe(MaxWatchAge/2))
	if err == nil || errors.Is(err, registry.ErrServiceNotFound) {
		return errors.New("another node has a newer state")
	}
	return nil
}

// nextNode returns the node to try next. After a failure it is another one, if there is any.
func (w *Watcher) nextNode() *endpoint {
	if w.next == nil {
		order := w.client.endpoints.order(false, localTimeout)
		w.next = order[0]
		if len(order) > 1 && order[0] == w.node && w.failures > 0 {
			w.next = order[1]
		}
	}
	return w.next
}

// AllFailed reports whether all nodes have failed since the last event.
func (w *Watcher) AllFailed() bool { return w.failures >= w.client.endpoints.count() }

// IsPermanent reports whether the watch would fail with the same error on every node.
func (w *Watcher) IsPermanent(err error) bool {
	if errors.Is(err, api.ErrUnauthorized) {
		return w.AllFailed()
	}
	return !canTryNext(w.Request.request(w.At), err) || errors.Is(err, bufio.ErrTooLong)
}

// Delay returns how long to wait before the next call of [Watcher.Run].
func (w *Watcher) Delay() time.Duration {
	limit := minWatchDelay
	for range (max(w.failures, w.unstable) - 1) / w.client.endpoints.count() {
		limit = min(2*limit, maxWatchDelay)
	}
	return rand.N(limit)
}

// readPastUnresponsiveNode is like read, but changes to another node if that responds before w.node does. It asks the others with a
// read: a second stream would be one more watch for drains to wait for.
func (w *Watcher) readPastUnresponsiveNode(ctx context.Context, handle func(api.Event) error) error {
	if !w.client.hedge {
		return w.read(ctx, func() {}, handle)
	}
	first, leave := context.WithCancel(ctx)
	defer leave()
	var faster *endpoint
	stopSearch := concurrent.Start(ctx, func(ctx context.Context) {
		if concurrent.Sleep(ctx, localHedgeDelay) {
			if faster = w.otherNode(ctx); faster != nil {
				leave()
			}
		}
	})
	err := w.read(first, stopSearch, handle)
	stopSearch()
	if faster == nil {
		return err
	}
	w.client.nodeFailed(w.node, err)
	w.node = faster
	return w.read(ctx, func() {}, handle)
}

// otherNode returns the first node besides w.node that responds to a read, or nil.
func (w *Watcher) otherNode(ctx context.Context) *endpoint {
	call := w.Request.probe(0).request
	others := slices.DeleteFunc(w.client.nodesFor(call), func(n *endpoint) bool { return n == w.node })
	if len(others) == 0 {
		return nil
	}
	node, _ := tryNodes(ctx, w.client, call, others, func(ctx context.Context, node *endpoint) (*endpoint, error) {
		result, err := send[struct{}](ctx, w.client, node.url, call)
		if result.Cluster == "" || err != nil && !errors.Is(err, registry.ErrServiceNotFound) {
			return nil, cmp.Or(err, errors.New("the response is not from a node"))
		}
		return node, nil
	})
	return node
}

// read reads events from w.node and updates w.At. It calls opened when the node has accepted the watch.
func (w *Watcher) read(ctx context.Context, opened func(), handle func(api.Event) error) error {
	node, call := w.node.url, w.Request.request(w.At)
	ctx, idle := newIdleTimer(ctx, call.timeout)
	defer idle.stop()
	_, err := w.client.roundTrip(ctx, node, call, func(response *http.Response) error {
		idle.reset(watchIdleTimeout)
		if opened(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
		w.cluster = response.Header.Get(api.HeaderCluster)
		lines := bufio.NewScanner(response.Body)
		lines.Buffer(nil, maxEventSize)
		lines.Split(splitLines(func() { idle.reset(watchIdleTimeout) }))
		for lines.Scan() {
			idle.pause() // The time that handle takes does not count.
			if err := w.handleLine(node, lines.Bytes(), handle); err != nil {
				return err
			}
			idle.reset(watchIdleTimeout)
		}
		if err := lines.Err(); err != nil {
			return fmt.Errorf("the watch on %s failed: %w", node, rootCause(ctx, err))
		}
		return fmt.Errorf("%s ended the watch", node)
	})
	return err
}

func (w *Watcher) handleLine(node *url.URL, line []byte, handle func(api.Event) error) error {
	var e api.Event
	if err := json.Unmarshal(line, &e); err != nil || e.Event == "" {
		return fmt.Errorf("%s sent an invalid event; is it a Muster node? %.80q", node, line)
	}
	// The session may have switched to another cluster since the watch started.
	if expected, _ := w.client.LastSeen(); w.cluster != "" && w.cluster != expected {
		return &clusterMismatchError{node: node.String(), actual: w.cluster, expected: expected}
	}
	if err := handle(e); err != nil {
		return err
	}
	if e.ID != nil {
		w.At = Position{Known: true, Index: *e.ID, Cluster: w.cluster}
	}
	return nil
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

// errStopped ends a watch whose consumer has stopped the iteration.
var errStopped = errors.New("the consumer stopped")

// Interruption describes why [Watch] continues on another node.
type Interruption struct {
	Err  error
	Next string // base URL of the next node
}

// Watch yields events until ctx ends. If a node fails, it calls interrupted and continues on another node after the
// last event with an id. Events without an id may be repeated; applying them again does no harm. If the client switches to
// another cluster, the events start again after an [api.EventReset].
//
// The last element has an error if the watch would fail on every node, or if no node responded at the start.
func Watch(ctx context.Context, c *Client, request WatchRequest, interrupted func(Interruption)) iter.Seq2[api.Event, error] {
	return func(yield func(api.Event, error) bool) {
		err := watchAll(ctx, NewWatcher(c, request), interrupted, func(e api.Event) bool { return yield(e, nil) })
		if err != nil && ctx.Err() == nil && !errors.Is(err, errStopped) {
			yield(api.Event{}, err)
		}
	}
}

func watchAll(ctx context.Context, w *Watcher, interrupted func(Interruption), handle func(api.Event) bool) error {
	started := false
	var failedTries []FailedTry // before the first event
	for {
		if cluster, _ := w.client.LastSeen(); w.At.Known && w.At.Cluster != cluster { // Indexes of two clusters can't be compared.
			w.At = Position{}
			// A new watch of all services begins with a reset anyway.
			if !w.Request.All && !handle(api.Event{Event: api.EventReset, Data: json.RawMessage(`{"index":0}`)}) {
				return errStopped
			}
		}
		err := w.Run(ctx, func(e api.Event) error {
			started = true
			if !handle(e) {
				return errStopped
			}
			return nil
		})
		if ctx.Err() != nil || errors.Is(err, errStopped) || w.IsPermanent(err) {
			return err
		}
		if !started {
			failedTries = append(failedTries, FailedTry{Node: w.Node(), Err: err})
			if len(failedTries) == len(w.client.endpoints.configured) {
				return mostSpecific(failedTries)
			}
			continue
		}
		interrupted(Interruption{Err: err, Next: w.nextNode().url.String()})
		if !concurrent.Sleep(ctx, w.Delay()) {
			return ctx.Err()
		}
	}
}

// Acknowledge tells a node, given by its base URL, that the client has applied all events of a watch up to an index.
func Acknowledge(ctx context.Context, c *Client, node, watch string, index uint64) error {
	body := api.AckRequest{Index: &index}
	return c.callWatchNode(ctx, node, request{method: http.MethodPost, path: api.PathWatchAck(watch), body: body})
}

// EndWatch tells a node, given by its base URL, that the client no longer uses the data of a watch.
func EndWatch(ctx context.Context, c *Client, node, watch string) error {
	return c.callWatchNode(ctx, node, request{method: http.MethodDelete, path: api.PathWatchID(watch)})
}

func (c *Client) callWatchNode(ctx context.Context, node string, call request) error {
	u, err := ParseAddress(node)
	if err != nil {
		return err
	}
	call.idempotent, call.timeout = true, localTimeout
	_, err = send[struct{}](ctx, c, u, call)
	return err
}
