package apiclient

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/backoff"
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

	// stableAfter is how long after the last stream a stream must end, so that the delay starts at minWatchDelay again. A proxy may accept
	// each stream and close it immediately.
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

// Watcher reads the event stream of one node after the other. It is the reconnect loop of the SDK and of the command line. It is not safe for
// concurrent use.
type Watcher struct {
	Client  *Client
	Request WatchRequest
	At      Position // updated by events with an id

	Prepare     func() error             // called before each try; may change Request and At; an error ends Run
	Handle      func(api.Event) error    // an error ends the try
	Interrupted func(Interruption) error // called after each try; an error ends Run

	node     *endpoint // of the current try
	cluster  string    // of node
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

// Cluster returns the id of the cluster whose events Run reads.
func (w *Watcher) Cluster() string { return w.cluster }

// Run reads events until ctx ends, or until Prepare or Interrupted return an error. It returns the reason.
func (w *Watcher) Run(ctx context.Context) error {
	var delays watchDelays
	w.node = w.Client.endpoints.order(false, localTimeout)[0]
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
		w.failures++
		if !opened && time.Since(start) >= slowClusterTimeout { // The other nodes were asked in the meantime.
			w.failures += nodes
		}
		next := w.nextNode(err)
		if err := w.Interrupted(w.interruption(err, next)); err != nil {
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
	if d.tries == 0 || opened && time.Since(d.streamEnded) > stableAfter {
		d.backoff, d.tries = backoff.New(minWatchDelay/2, maxWatchDelay/2).WithJitter(1), 0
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

// nextNode records the failure of the current node, and returns another one if there is any.
func (w *Watcher) nextNode(err error) *endpoint {
	if switched := w.Client.nodeFailed(w.node, err); switched != nil {
		return switched
	}
	return append(w.otherNodes(), w.node)[0]
}

func (w *Watcher) otherNodes() []*endpoint {
	return slices.DeleteFunc(w.Client.endpoints.order(false, localTimeout), func(n *endpoint) bool { return n == w.node })
}

func (w *Watcher) interruption(err error, next *endpoint) Interruption {
	i := Interruption{Err: err, Next: next.url.String(), AllFailed: w.failures >= w.Client.endpoints.count()}
	i.Permanent = !canTryNext(w.Request.request(w.At), err) || i.AllFailed && errors.Is(err, api.ErrUnauthorized)
	return i
}

// errStopped ends a watch whose consumer has stopped the iteration.
var errStopped = errors.New("the consumer stopped")

// Watch yields events until ctx ends. If a node fails, it calls interrupted and continues on another node after the
// last event with an id. Events without an id may be repeated; applying them again does no harm. If the client switches to
// another cluster, the events start again after an [api.EventReset].
//
// The last element has an error if the watch would fail on every node, or if no node responded at the start.
func Watch(ctx context.Context, c *Client, request WatchRequest, interrupted func(Interruption)) iter.Seq2[api.Event, error] {
	return func(yield func(api.Event, error) bool) {
		started := false
		var failedTries []FailedTry // before the first event
		w := &Watcher{Client: c, Request: request}
		w.Handle = func(e api.Event) error {
			if started = true; !yield(e, nil) {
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
			if failedTries = append(failedTries, FailedTry{Node: w.Node(), Err: i.Err}); len(failedTries) == len(c.endpoints.configured) {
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

// restartInNewCluster starts the watch again if the client has switched to another cluster. Indexes of two clusters can't be compared.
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
