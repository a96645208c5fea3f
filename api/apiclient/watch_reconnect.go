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
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/backoff"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// watchIdleTimeout is how long a node may send nothing before the client tries another one.
	// Nodes send a bookmark every 15 s. Of a large event, each progressSize bytes reset the
	// timeout.
	watchIdleTimeout = 20 * time.Second
	progressSize     = 64 << 10

	// maxEventSize is the limit for an event in bytes.
	// An event can contain all instances of a service.
	maxEventSize = 64 << 20

	// The delay before another node is tried is random, up to a limit that starts at minWatchDelay
	// and doubles with each pass over all nodes. Many clients lose their watches at the same
	// moment.
	minWatchDelay = 100 * time.Millisecond
	maxWatchDelay = 5 * time.Second

	// The delay starts at minWatchDelay again if the ends of two streams are more than stableAfter
	// apart. Opening a stream is not enough: a proxy may accept each one and close it immediately.
	stableAfter = maxWatchDelay

	// MaxWatchAge is how old the state of the watch's node may be before the client looks for a
	// better node.
	MaxWatchAge = 10 * time.Second
)

// WatchRequest selects what to watch.
type WatchRequest struct {
	Services []string
	Joining  []string // further services, which begin with a snapshot at any position
	Checksum bool     // see [api.ParamChecksum]
	All      bool     // all services instead
	Query    Query    // an empty status selects all instances; watches cannot be linearizable
	Ack      string   // name under which the client acknowledges events; empty if it does not
	Caller   string   // name of the application in the list of watchers; can be empty
	MinIndex uint64   // minimum index of the first events; applies if the position names a cluster
}

// Names returns Services and Joining, in the order to which the position in an error refers.
func (w WatchRequest) Names() []string { return slices.Concat(w.Services, w.Joining) }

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
	for _, service := range w.Joining {
		query.Add(api.ParamNewService, service)
	}
	if w.Checksum {
		query.Set(api.ParamChecksum, "true")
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
	return request{
		method:  http.MethodGet,
		path:    api.PathWatch,
		query:   query,
		accept:  api.TypeNDJSON,
		timeout: localTimeout,
	}
}

// probe returns a read that shows whether a node can serve the watch.
// A maxStale of 0 accepts a state of any age.
func (w WatchRequest) probe(maxStale time.Duration) Call[struct{}] {
	if w.All {
		return Call[struct{}]{ListServices(Query{MaxStale: maxStale}).request}
	}
	return Call[struct{}]{serviceIndexRequest(w.Names()[0], maxStale)}
}

// Watcher reads the event stream of one node after the other. It is the reconnect loop of the SDK
// and of the command line. It is not safe for concurrent use.
type Watcher struct {
	Client  *Client
	Request WatchRequest
	At      Position // updated by events with an id
	Cluster string   // the id of the cluster whose events Run reads

	Prepare     func() error             // called before each try; may change Request and At; an error ends Run
	Handle      func(api.Event) error    // an error ends the try
	Interrupted func(Interruption) error // called after each try; an error ends Run

	node     *endpoint // of the current try
	failures int       // since the last event with an id
}

// Interruption describes why a watch continues on another node.
type Interruption struct {
	Err       error
	Next      string // base URL of the next node
	AllFailed bool   // no node has served the watch since the last event
	Permanent bool   // every node would fail in the same way
}

// Node returns the base URL of the last node.
func (w *Watcher) Node() string { return w.node.url.String() }

// Run reads events until ctx ends, or until Prepare or Interrupted return an error.
// It returns the reason.
func (w *Watcher) Run(ctx context.Context) error {
	var delays watchDelays
	w.node = w.Client.endpoints.order(preferWatched, localTimeout)[0]
	for {
		if err := w.Prepare(); err != nil {
			return err
		}
		start := time.Now()
		opened, err := w.readPastUnresponsiveNode(ctx)
		if ctx.Err() != nil || errors.Is(err, errStopped) {
			return err
		}
		nodes := w.Client.endpoints.count()
		// A refusal of one service says nothing about the node.
		var switched *endpoint
		if !errors.Is(err, api.ErrForbidden) {
			w.failures++
			switched = w.Client.nodeFailed(w.node, err)
		}
		if !opened && time.Since(start) >= slowClusterTimeout { // The other nodes were asked in the meantime.
			w.failures += nodes
		}
		next := cmp.Or(switched, append(w.otherNodes(), w.node)[0]) // the same node only if there is no other
		i := Interruption{Err: err, Next: next.url.String(), AllFailed: w.failures >= nodes}
		i.Permanent = !canTryNext(w.Request.request(w.At), err) || (i.AllFailed && errors.Is(err, api.ErrUnauthorized))
		if err := w.Interrupted(i); err != nil {
			return err
		}
		if !concurrent.Sleep(ctx, delays.next(opened, nodes)) {
			return ctx.Err()
		}
		w.node = next
	}
}

// watchDelays provides the delays between the tries of a watch.
type watchDelays struct {
	backoff     backoff.Backoff
	delay       time.Duration // of the current pass over all nodes
	tries       int
	streamEnded time.Time
}

func (d *watchDelays) next(opened bool, nodes int) time.Duration {
	if d.tries == 0 || (opened && time.Since(d.streamEnded) > stableAfter) {
		d.backoff = backoff.New(minWatchDelay/2, maxWatchDelay/2).WithJitter(1)
		d.tries = 0
	}
	if opened {
		d.streamEnded = time.Now()
	}
	if d.tries%nodes == 0 {
		d.delay = d.backoff.Next()
	}
	d.tries++
	return d.delay
}

func (w *Watcher) otherNodes() []*endpoint {
	nodes := w.Client.endpoints.order(preferNone, localTimeout)
	return slices.DeleteFunc(nodes, func(n *endpoint) bool { return n == w.node })
}

// errStopped ends a watch whose consumer has stopped the iteration.
var errStopped = errors.New("watch stopped by consumer")

// Watch yields events until ctx ends. If a node fails, it calls interrupted and continues on
// another node after the last event with an id. Events without an id may be repeated; applying them
// again does no harm. If the client switches to another cluster, the events start again after an
// [api.EventReset].
//
// The last element has an error if the watch would fail on every node, or if no node responded at
// the start.
func Watch(
	ctx context.Context, c *Client, request WatchRequest, interrupted func(Interruption),
) iter.Seq2[api.Event, error] {
	return func(yield func(api.Event, error) bool) {
		started := false
		var failedTries []FailedTry // before the first event
		w := &Watcher{Client: c, Request: request}
		w.Handle = func(e api.Event) error {
			started = true
			if !yield(e, nil) {
				return errStopped
			}
			return nil
		}
		w.Prepare = w.restartInNewCluster
		w.Interrupted = func(i Interruption) error {
			if i.Permanent {
				return i.Err
			}
			if started {
				interrupted(i)
				return nil
			}
			failedTries = append(failedTries, FailedTry{Node: w.Node(), Err: i.Err})
			if len(failedTries) == len(c.endpoints.configured) {
				return mostSpecific(failedTries)
			}
			return nil
		}
		err := w.Run(ctx)
		if err != nil && ctx.Err() == nil && !errors.Is(err, errStopped) {
			yield(api.Event{}, err)
		}
	}
}

// restartInNewCluster starts the watch again if the client has switched to another cluster.
// Indexes of two clusters can't be compared.
func (w *Watcher) restartInNewCluster() error {
	if cluster, _ := w.Client.LastSeen(); !w.At.Known || w.At.Cluster == cluster {
		return nil
	}
	w.At = Position{}
	if w.Request.All { // A new watch of all services begins with a reset anyway.
		return nil
	}
	return w.Handle(api.Event{Event: api.EventReset, Data: json.RawMessage(`{"index":0}`)})
}

// Acknowledge tells a node, given by its base URL, that the client has applied all events of a
// watch up to an index.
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
	call.idempotent = true
	call.timeout = localTimeout
	_, err = send(ctx, c, u, untyped(Call[struct{}]{call}))
	return err
}

// readPastUnresponsiveNode is like read, but changes to another node if that responds before w.node
// does. It asks the others with a read: a second stream would be one more watch for drains to wait
// for.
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

// findFasterNode waits for the hedge delay, and then returns the first node besides w.node that
// responds to a read, or nil.
func (w *Watcher) findFasterNode(ctx context.Context) *endpoint {
	call := untyped(WithTimeout(w.Request.probe(0), slowClusterTimeout))
	delay := w.Client.planHedges(ctx, call, []*endpoint{w.node}).delay
	if w.failures >= w.Client.endpoints.count() { // After an outage, all clients return together.
		delay = max(delay, maxWatchDelay/2)
	}
	if w.Client.endpoints.pinned || !concurrent.Sleep(ctx, delay) {
		return nil
	}
	others := w.otherNodes()
	if len(others) == 0 {
		return nil
	}
	response, node, err := sendToNodes(ctx, w.Client, call, others)
	if response.Cluster == "" || (err != nil && !errors.Is(err, registry.ErrServiceNotFound)) {
		return nil
	}
	return node
}

// read reads events from w.node and updates w.At.
// It calls onOpen when the node has accepted the watch.
func (w *Watcher) read(ctx context.Context, onOpen func()) (opened bool, err error) {
	node, call := w.node.url, w.Request.request(w.At)
	timeout := w.Client.tryTimeout(call)
	if w.Client.endpoints.mayBeBalancer() && w.failures <= 1 &&
		w.Client.latencies.expected(localRead) < localHedgeDelay {
		timeout = call.timeout // The search for a faster node does not help behind a load balancer.
	}
	ctx, idle := newIdleTimer(ctx, timeout)
	defer idle.stop()
	_, err = w.Client.roundTrip(ctx, node, call, func(response *http.Response) error {
		idle.reset(watchIdleTimeout)
		if onOpen(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
		opened = true
		w.Cluster = response.Header.Get(api.HeaderCluster)
		w.Client.endpoints.setWatched(w.node)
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
			return fmt.Errorf("watch on %s failed: %w", node, rootCause(ctx, err))
		}
		return fmt.Errorf("%s closed the watch stream", node)
	})
	return opened, err
}

func (w *Watcher) handleLine(ctx context.Context, line []byte) error {
	concurrent.Notify(w.Client.refresher.used)
	var e api.Event
	if err := json.Unmarshal(line, &e); err != nil || e.Event == "" {
		return fmt.Errorf("invalid event from %s (is it a Muster node?): %.80q", w.Node(), line)
	}
	// The session may have switched to another cluster since the watch started.
	if expected, _ := w.Client.LastSeen(); w.Cluster != "" && w.Cluster != expected {
		return &clusterMismatchError{node: w.Node(), actual: w.Cluster, expected: expected}
	}
	if err := w.Handle(e); err != nil {
		return err
	}
	if e.ID != nil {
		w.At = Position{Known: true, Index: *e.ID, Cluster: w.Cluster}
		if w.failures > 0 {
			w.failures = 0
			concurrent.Notify(w.Client.refresher.failed) // A node has failed, and the registry responds again.
		}
	}
	return w.checkAge(ctx, e)
}

// splitLines returns a [bufio.SplitFunc] that drops an incomplete last line. It calls progress for
// every progressSize bytes of a long line.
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

// checkAge returns an error if an event says that the state of the node is old, and another node
// has a recent one. Without such a node the watch stays where it is, because all nodes have lost
// the leader.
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
		return errors.New("node is stale and another node has newer data")
	}
	return nil
}
