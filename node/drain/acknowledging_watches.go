package drain

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// Retention is how long a lost watch is remembered. Its client may act on old data until then.
	// Later the client has either resumed the watch or knows that its data is old.
	Retention = 30 * time.Second

	// NodePrefix marks the names of nodes in [api.DrainResult]. No watch may have such a name.
	NodePrefix = "node:"

	// cleanInterval is how often expired entries are removed.
	cleanInterval = time.Second

	// ownerSeparator joins the owner and the name of a watch.
	// Names include the owner so that a client can't acknowledge for another client by using the
	// same name.
	ownerSeparator = "\n"

	// allServices stands for a watch of all services. No service has this name.
	allServices = ""
)

// Watchers are the watches of one node whose clients acknowledge what they have applied. It also
// remembers lost watches for a while: those that ended without [Watchers.Remove], for example
// because the connection was lost. All methods are safe for concurrent use.
type Watchers struct {
	started time.Time
	waiting atomic.Int64 // the number of drains that are waiting in [Watchers.progress]

	mu       sync.Mutex
	watches  map[string]*Watch          // open watches by ID
	services map[string]*serviceWatches // by service, or allServices
	cleaned  time.Time
}

type serviceWatches struct {
	open map[*Watch]struct{}
	lost map[string]lostWatch // by name
}

// lostWatch stands for all lost watches of one name.
// If one of them has acknowledged an index, the client has.
type lostWatch struct {
	acknowledged uint64
	at           time.Time   // of the last loss
	memory       *lostMemory // of the last of these watches
}

// lostMemory is the memory that a lost watch has reserved. A client opens its watch again for each
// service that it adds. It would soon exceed its quota if all those watches counted.
type lostMemory struct {
	services int // for which no later watch of the same name was lost
	release  func()
}

// replaceService records that a later watch pays for one of the services.
func (m *lostMemory) replaceService() {
	m.services--
	if m.services == 0 {
		m.release()
	}
}

// Watch is an acknowledging watch. All methods are safe for concurrent use.
type Watch struct {
	id, owner string
	name      string // with the owner, if there is one
	services  []string
	watchers  *Watchers
	notify    chan struct{}

	// Guarded by watchers.mu.
	sent, acknowledged uint64
	requested          uint64 // the highest index that a drain waits for
	closed             bool
	changed            chan struct{} // closed at the next acknowledgement or the end; nil if no drain waits
}

// NewWatchers returns an empty set for a node that started at the given time.
func NewWatchers(started time.Time) *Watchers {
	return &Watchers{started: started, watches: map[string]*Watch{}, services: map[string]*serviceWatches{}}
}

// Add adds a watch of some services, or of all if none is given. The client uses the same name on
// every node. Call Add before reading the first state for the client, so that no drain misses the
// watch. The error is a [registry.InvalidError] for a bad name. Only the owner can acknowledge or
// remove the watch. The owner is "" in an insecure cluster.
func (ws *Watchers) Add(owner, name string, services ...string) (*Watch, error) {
	if err := validateName(name); err != nil {
		return nil, err
	}
	if owner != "" {
		name = owner + ownerSeparator + name
	}
	if len(services) == 0 {
		services = []string{allServices}
	}
	services = slices.Compact(slices.Sorted(slices.Values(services)))
	w := &Watch{
		id:       rand.Text(),
		owner:    owner,
		name:     name,
		services: services,
		watchers: ws,
		notify:   make(chan struct{}, 1),
	}

	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.clean()
	ws.watches[w.id] = w
	if ws.waiting.Load() > 0 {
		// A drain is waiting, and may have no further round in which it could ask this watch for an
		// acknowledgement.
		concurrent.Notify(w.notify)
	}
	for _, service := range services {
		if ws.services[service] == nil {
			ws.services[service] = &serviceWatches{open: map[*Watch]struct{}{}, lost: map[string]lostWatch{}}
		}
		ws.services[service].open[w] = struct{}{}
	}
	return w, nil
}

// validateName rejects names that can't be read in a list, or that look like a node.
func validateName(name string) error {
	var reason string
	switch {
	case name == "":
		reason = "must not be empty"
	case len(name) > registry.MaxNameBytes:
		reason = fmt.Sprintf("must be at most %d bytes long", registry.MaxNameBytes)
	case !utf8.ValidString(name):
		reason = "must be valid UTF-8"
	case strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }):
		reason = "must not contain unprintable characters"
	case strings.HasPrefix(name, NodePrefix):
		reason = `must not start with "` + NodePrefix + `", which is reserved for nodes`
	default:
		return nil
	}
	return &registry.InvalidError{Field: "ack", Reason: reason}
}

// Acknowledge records that the client of a watch has applied everything up to an index. Late and
// repeated calls do no harm. The error is [api.ErrWatchNotFound], [api.ErrForbidden], or
// [fault.ErrConflict] if the client was not sent this index.
func (ws *Watchers) Acknowledge(owner, id string, index uint64) error {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w, err := ws.find(owner, id)
	if err != nil {
		return fmt.Errorf("%w; reconnect to any node to get a new watch ID, then resend the acknowledgement", err)
	}
	if index > w.sent {
		return fmt.Errorf("%w: cannot acknowledge index %d: the last index sent on this watch is %d",
			fault.ErrConflict, index, w.sent)
	}
	if index > w.acknowledged {
		w.acknowledged = index
		w.signal()
	}
	return nil
}

// Remove ends a watch at the request of its client, which does not use the data any more. No drain
// waits for it, or for lost watches with its name on this node. The error is [api.ErrWatchNotFound]
// or [api.ErrForbidden].
func (ws *Watchers) Remove(owner, id string) error {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w, err := ws.find(owner, id)
	if err != nil {
		return err
	}
	for _, service := range w.services {
		delete(ws.services[service].lost, w.name)
	}
	w.close()
	return nil
}

func (ws *Watchers) find(owner, id string) (*Watch, error) {
	w := ws.watches[id]
	if w == nil {
		return nil, fmt.Errorf("%w: the watch has ended or the ID is incorrect", api.ErrWatchNotFound)
	}
	if w.owner != owner {
		return nil, fmt.Errorf("%w: the watch belongs to another client; only its owner can acknowledge or close it",
			api.ErrForbidden)
	}
	return w, nil
}

// clean removes lost watches after [Retention].
func (ws *Watchers) clean() {
	if time.Since(ws.cleaned) < cleanInterval {
		return
	}
	ws.cleaned = time.Now()
	for service, watches := range ws.services {
		maps.DeleteFunc(watches.lost, func(_ string, lost lostWatch) bool { return lost.expired() })
		ws.removeIfEmpty(service)
	}
}

func (l lostWatch) expired() bool { return time.Since(l.at) >= Retention }

func (ws *Watchers) removeIfEmpty(service string) {
	if watches := ws.services[service]; len(watches.open)+len(watches.lost) == 0 {
		delete(ws.services, service)
	}
}

// ID returns the ID for [Watchers.Acknowledge]. It can't be guessed.
func (w *Watch) ID() string { return w.id }

// Sent records that the client is sent everything up to an index. Call it just before writing the
// event: the acknowledgement may arrive before the write returns.
func (w *Watch) Sent(index uint64) {
	w.watchers.mu.Lock()
	defer w.watchers.mu.Unlock()
	w.sent = index
}

// Notify receives a value when a drain needs an acknowledgement. Send the client the newest state
// immediately, and a bookmark that asks for the acknowledgement. Clients may acknowledge without
// being asked, but that costs a request for each change and each client.
func (w *Watch) Notify() <-chan struct{} { return w.notify }

// Close ends the watch because its connection was lost. It changes nothing after the first call or
// after [Watchers.Remove]. The function forgotten is called once, when nothing is remembered of the
// watch any more. It must not call methods of this package.
func (w *Watch) Close(forgotten func()) {
	ws := w.watchers
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w.closed {
		forgotten()
		return
	}
	memory := &lostMemory{services: len(w.services), release: sync.OnceFunc(forgotten)}
	time.AfterFunc(Retention, memory.release)
	for _, service := range w.services {
		earlier, found := ws.services[service].lost[w.name]
		if found {
			earlier.memory.replaceService()
		}
		ws.services[service].lost[w.name] = lostWatch{
			acknowledged: max(earlier.acknowledged, w.acknowledged),
			at:           time.Now(),
			memory:       memory,
		}
	}
	w.close()
}

func (w *Watch) close() {
	ws := w.watchers
	w.closed = true
	delete(ws.watches, w.id)
	for _, service := range w.services {
		delete(ws.services[service].open, w)
		ws.removeIfEmpty(service)
	}
	w.signal()
}

// signal wakes the drains that wait for the watch.
func (w *Watch) signal() {
	if w.changed != nil {
		close(w.changed)
		w.changed = nil
	}
}

// watchProgress tells which watches of some services have acknowledged an index, on one node.
// Names are sorted and unique.
type watchProgress struct {
	// Acknowledged is the number of watches that have acknowledged the index.
	Acknowledged int `json:"acknowledged"`

	// Pending has the names of the open watches that have not acknowledged the index.
	Pending []string `json:"pending,omitempty"`

	// Lost has the names of lost watches, unless a watch of the same name has acknowledged the
	// index.
	Lost []string `json:"lost,omitempty"`

	// Found has the names of watches that other nodes have lost, and that have acknowledged the
	// index on this node.
	Found []string `json:"found,omitempty"`

	// JustStarted means that the node may not know of watches that were lost before it started.
	JustStarted bool `json:"just_started,omitempty"`

	// Silent has the Raft IDs of the nodes from which this node has heard nothing for
	// [abandonedAfter]. Nodes of version 0.1 leave it empty, so they never give up on a node.
	Silent []string `json:"silent,omitempty"`
}

func (p watchProgress) complete() bool { return len(p.Pending)+len(p.Lost) == 0 && !p.JustStarted }

// progress waits until all open watches of some services have acknowledged an index or have ended,
// or until ctx ends. Then it returns the progress. The node must have applied the index.
// lostElsewhere has the names of watches that other nodes have lost.
func (ws *Watchers) progress(
	ctx context.Context, services []string, index uint64, lostElsewhere []string,
) watchProgress {
	ws.waiting.Add(1)
	defer ws.waiting.Add(-1)
	for _, w := range ws.request(services, index) {
		w.wait(ctx, index)
	}

	ws.mu.Lock()
	defer ws.mu.Unlock()
	p := watchProgress{JustStarted: time.Since(ws.started) < Retention}
	acknowledged := map[string]bool{}
	pending := map[string]bool{}
	open := map[*Watch]struct{}{} // A watch of several services counts once.
	for _, watches := range ws.watching(services) {
		maps.Copy(open, watches.open)
	}
	for w := range open {
		if w.acknowledged >= index {
			p.Acknowledged++
			acknowledged[w.name] = true
		} else {
			pending[w.name] = true
		}
	}

	lost := map[string]bool{}
	for _, watches := range ws.watching(services) {
		for name, l := range watches.lost {
			switch {
			case l.expired() || acknowledged[name]:
			case l.acknowledged >= index:
				p.Acknowledged++
				acknowledged[name] = true
			default:
				lost[name] = true
			}
		}
	}
	maps.DeleteFunc(lost, func(name string, _ bool) bool { return acknowledged[name] })

	p.Pending = slices.Sorted(maps.Keys(pending))
	p.Lost = slices.Sorted(maps.Keys(lost))
	for _, name := range lostElsewhere {
		if acknowledged[name] {
			p.Found = append(p.Found, name)
		}
	}
	return p
}

// watching returns the watches that name one of the services, and the watches that cover all
// services.
func (ws *Watchers) watching(services []string) (found []*serviceWatches) {
	for _, service := range append([]string{allServices}, services...) {
		if watches := ws.services[service]; watches != nil {
			found = append(found, watches)
		}
	}
	return found
}

// request returns the open watches of some services that have not acknowledged an index, and asks
// each of them once to do so. Later watches start from a state that includes the index.
func (ws *Watchers) request(services []string, index uint64) (pending []*Watch) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, watches := range ws.watching(services) {
		for w := range watches.open {
			if w.acknowledged >= index {
				continue
			}
			pending = append(pending, w)
			if w.requested < index {
				w.requested = index
				concurrent.Notify(w.notify)
			}
		}
	}
	return pending
}

// wait waits until the client has acknowledged an index, the watch has ended, or ctx ends.
func (w *Watch) wait(ctx context.Context, index uint64) {
	for {
		w.watchers.mu.Lock()
		if w.closed || w.acknowledged >= index {
			w.watchers.mu.Unlock()
			return
		}
		if w.changed == nil {
			w.changed = make(chan struct{})
		}
		changed := w.changed
		w.watchers.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
