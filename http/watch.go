package http

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"mime"
	nethttp "net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gorilla/mux"
	"golang.org/x/time/rate"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

const (
	// maxWatchedServices is how many services one watch may name.
	maxWatchedServices = 1000

	// bookmarkInterval is how long a watch is silent at most. Bookmarks come up to 2 s earlier, at random.
	bookmarkInterval = 15 * time.Second

	// refreshesPerBookmark is how often a stream reads the state between two bookmarks even without a notification.
	refreshesPerBookmark = 3

	// updateInterval and updateBurst limit how often a stream sends changes. Changes in between are sent together.
	updateInterval = 20 * time.Millisecond
	updateBurst    = 10
)

// watchRequest is what a client wants to watch.
type watchRequest struct {
	selection   watch.Selection
	consistency consistency
	format      string // content type of the stream
	transitions bool   // also send transitions

	resume bool
	index  uint64 // after which to resume

	name   string // of an acknowledging watch, or ""
	caller string // for the list of watchers
}

func parseWatchRequest(r *nethttp.Request) (watchRequest, error) {
	p := newParams(r)
	s := watch.Selection{All: p.flag(api.ParamAll), Services: p.list(api.ParamService), Query: p.query()}
	if s.Query.Status = p.status(); s.Query.Status == "" {
		s.Query.Status = registry.StatusAny
	}
	for _, name := range s.Services {
		if !registry.ValidName(name) {
			p.fail(api.ParamService, "%q is not a valid name", name)
		}
	}
	slices.Sort(s.Services)
	req := watchRequest{selection: s, consistency: p.minIndex(), transitions: p.flag(api.ParamTransitions)}
	req.index, req.resume = p.index(api.ParamIndex)
	req.name, _ = p.text(api.ParamAck)
	req.caller = cmp.Or(p.name(api.ParamCaller), req.name, productOf(r.UserAgent()))
	if err := cmp.Or(p.err(), checkSelection(s)); err != nil {
		return req, err
	}
	// An EventSource in a browser reconnects with its original URL, and with the latest event in this header.
	if id := r.Header.Get(api.HeaderLastEventID); id != "" {
		index, err := strconv.ParseUint(id, 10, 64)
		if err != nil {
			return req, invalid(api.HeaderLastEventID, "must be the id of an event, not %q", id)
		}
		req.index, req.resume = index, true
	}
	var err error
	req.format, err = negotiateFormat(r)
	return req, err
}

// productOf returns the name of the program in a user agent, such as "curl" for "curl/8.5.0".
func productOf(userAgent string) string {
	product, _, _ := strings.Cut(userAgent, " ")
	product, _, _ = strings.Cut(product, "/")
	if !registry.ValidName(product) {
		return "unknown"
	}
	return product
}

func checkSelection(s watch.Selection) error {
	switch {
	case s.All && len(s.Services) > 0:
		return invalid(api.ParamAll, "can't be combined with %s", api.ParamService)
	case !s.All && len(s.Services) == 0:
		return invalid(api.ParamService, "is missing: name one or more services, or set %s=true", api.ParamAll)
	case len(s.Services) > maxWatchedServices:
		return invalid(api.ParamService, "is given %d times, but a watch can name %d services; use %s=true or several watches",
			len(s.Services), maxWatchedServices, api.ParamAll)
	}
	return nil
}

// negotiateFormat returns the content type that the client prefers. The default is server-sent events.
func negotiateFormat(r *nethttp.Request) (string, error) {
	accept := strings.Join(r.Header.Values("Accept"), ",")
	if strings.TrimSpace(accept) == "" {
		return api.TypeEventStream, nil
	}
	var best string
	var bestQuality float64
	for accepted := range strings.SplitSeq(accept, ",") {
		mediaType, options, err := mime.ParseMediaType(accepted)
		if err != nil {
			continue
		}
		quality := 1.0
		if q, ok := options["q"]; ok {
			quality, _ = strconv.ParseFloat(q, 64)
		}
		format := ""
		switch mediaType {
		case api.TypeNDJSON, "application/*":
			format = api.TypeNDJSON
		case api.TypeEventStream, "text/*", "*/*":
			format = api.TypeEventStream
		}
		if format != "" && quality > bestQuality {
			best, bestQuality = format, quality
		}
	}
	if best == "" {
		return "", invalid("Accept", "must allow %s or %s", api.TypeEventStream, api.TypeNDJSON)
	}
	return best, nil
}

// watch streams the selected services and their changes until the client closes the connection or the server stops.
func (h *handler) watch(w *response, r *nethttp.Request) error {
	req, err := parseWatchRequest(r)
	if err != nil {
		return err
	}
	if h.isStopping() {
		return errStopping
	}
	if err := h.missesWrites(); err != nil {
		return err
	}
	if _, err := h.readState(w, r, req.consistency); err != nil {
		return err
	}
	header := w.Header()
	if r.Method == nethttp.MethodHead {
		header.Set("Content-Type", req.format)
		w.WriteHeader(nethttp.StatusOK)
		return nil
	}
	s, err := h.newStream(w, req)
	if err != nil {
		return err
	}
	defer s.close()
	if !req.selection.All || req.name != "" { // Other watches, such as a dashboard's, depend on no particular service.
		defer h.traffic.AddWatch(req.caller, req.selection.Services)()
	}
	header.Set("Content-Type", req.format)
	header.Set("X-Accel-Buffering", "no") // tells nginx not to buffer events
	w.WriteHeader(nethttp.StatusOK)
	s.run(r.Context())
	return nil
}

// missesWrites returns an error if other nodes receive new writes, and this node does not. A watch on this node would stay
// silent, and its client would not look for another node.
func (h *handler) missesWrites() error {
	if err := h.node.Following(); errors.Is(err, fault.ErrNotReady) {
		return err
	}
	return nil
}

// stream sends the events of one watch. It has no queue: when the client can receive more, the stream compares the latest
// state with what the client has.
type stream struct {
	handler *handler
	request watchRequest
	changes *catalog.Subscription
	cursor  *watch.Cursor
	ack     *drain.Watch // nil if the watch does not acknowledge

	w       *response
	control *nethttp.ResponseController
	buffer  []byte
}

// newStream subscribes to changes before the first state is read, so that none is missed.
func (h *handler) newStream(w *response, req watchRequest) (*stream, error) {
	s := &stream{
		handler: h, request: req, w: w, control: nethttp.NewResponseController(w),
		cursor: watch.New(req.selection),
	}
	if req.resume {
		s.cursor = watch.Resume(req.selection, req.index)
	}
	if req.name != "" {
		ack, err := h.node.Watchers().Add(req.name, req.selection.Services...)
		if err != nil {
			return nil, err
		}
		s.ack = ack
	}
	if req.selection.All {
		s.changes = h.node.SubscribeAll()
	} else {
		s.changes = h.node.Subscribe(req.selection.Services...)
	}
	h.metrics.streams.Inc()
	return s, nil
}

func (s *stream) close() {
	s.handler.metrics.streams.Dec()
	s.changes.Close()
	if s.ack != nil {
		s.ack.Close()
	}
}

func (s *stream) run(ctx context.Context) {
	ctx, cancel := s.handler.untilStop(ctx)
	defer cancel()
	// A slow client does not delay others, so there is no write deadline until the server stops. Writers in tests have no
	// deadline.
	_ = s.control.SetWriteDeadline(time.Time{})
	defer s.handler.afterStop(func() { _ = s.control.SetWriteDeadline(time.Now().Add(shutdownDelay)) })()

	if s.start(ctx) == nil {
		s.sendChanges(ctx)
	}
}

// start sends the id of an acknowledging watch. If the client resumes after an index that this node has not applied yet,
// start waits for it, or resets the watch if the index is not in the log.
func (s *stream) start(ctx context.Context) error {
	if s.ack != nil {
		data, err := json.Marshal(api.Hello{Watch: s.ack.ID()})
		if err != nil {
			return err
		}
		if err := s.write(watch.Event{Kind: api.EventHello, Data: data}); err != nil {
			return err
		}
	}
	if s.handler.node.State().Index() >= s.request.index {
		return nil
	}
	if err := s.control.Flush(); err != nil {
		return err
	}
	foreign, err := s.handler.isForeignIndex(ctx, s.request.index)
	if foreign {
		s.cursor.Reset()
	}
	return err
}

// sendChanges sends events until the client or the server closes the connection.
func (s *stream) sendChanges(ctx context.Context) {
	ticker := time.NewTicker((bookmarkInterval - time.Second - rand.N(2*time.Second)) / refreshesPerBookmark)
	defer ticker.Stop()
	var ackRequested <-chan struct{}
	if s.ack != nil {
		ackRequested = s.ack.Notify()
	}
	limiter := rate.NewLimiter(rate.Every(updateInterval), updateBurst)
	for ticks, bookmark := 0, false; s.sendState(bookmark) == nil; {
		bookmark = false
		select {
		case <-s.changes.C():
			_ = limiter.Wait(ctx) // sendState returns an error if the connection is closed.
		case <-ticker.C:
			if s.handler.missesWrites() != nil {
				return
			}
			ticks++
			bookmark = ticks%refreshesPerBookmark == 0
		case <-ackRequested:
			bookmark = true
		case <-ctx.Done():
			return
		}
	}
}

// sendState sends what has changed up to the latest state, and a bookmark if requested.
func (s *stream) sendState(bookmark bool) error {
	age, _ := s.handler.node.Freshness() // before the state, which is at least as new as the age says
	state := s.handler.node.State()
	position, synced := s.cursor.Position(), s.cursor.Synced()
	// Encode all events first. Otherwise a client that does not read would keep the whole state in memory.
	events := slices.Collect(s.cursor.Advance(state, age))
	if last := len(events) - 1; bookmark && (last < 0 || events[last].Kind != api.EventBookmark) {
		events = append(events, s.cursor.Bookmark(state.Index(), age))
	}
	if s.request.transitions && synced && position < state.Index() {
		var err error
		if events, err = s.addTransitions(events, position, state.Index()); err != nil {
			return err
		}
	}
	if len(events) == 0 {
		return nil
	}
	for _, e := range events {
		if err := s.write(e); err != nil {
			return err
		}
	}
	return s.control.Flush()
}

// addTransitions adds the transitions between two indexes to a set of events. The id stays on the last event, so that a client
// that resumes with the id has the transitions too.
func (s *stream) addTransitions(events []watch.Event, after, upTo uint64) ([]watch.Event, error) {
	list := s.handler.node.Transitions(fsm.TransitionQuery{
		Services: s.request.selection.Services, After: after, UpTo: upTo, Limit: defaultTransitions,
	})
	if len(list.Transitions) == 0 {
		return events, nil
	}
	data, err := api.Encode(api.TransitionList{Index: upTo, Transitions: apiTransitions(list.Transitions), More: list.More})
	if err != nil {
		return nil, err
	}
	e := watch.Event{Kind: api.EventTransitions, Data: data}
	if len(events) == 0 {
		e.Last, e.ID = true, upTo
	}
	firstID := slices.IndexFunc(events, func(e watch.Event) bool { return e.Last })
	return slices.Insert(events, max(firstID, 0), e), nil
}

func (s *stream) write(e watch.Event) error {
	if s.ack != nil && e.Last {
		s.ack.Sent(e.ID)
	}
	var end string
	s.buffer, end = appendEventHeader(s.buffer[:0], s.request.format, e)
	for _, part := range [][]byte{s.buffer, e.Data, []byte(end)} {
		if _, err := s.w.Write(part); err != nil {
			return err
		}
	}
	s.handler.metrics.events.WithLabelValues(string(e.Kind)).Inc()
	return nil
}

// appendEventHeader appends what precedes the data of an event, and returns what follows it. The data itself is shared by
// many streams, so it is not copied.
func appendEventHeader(b []byte, format string, e watch.Event) (_ []byte, end string) {
	if format == api.TypeNDJSON { // see [api.Event]
		b = append(append(append(b, `{"event":"`...), e.Kind...), '"')
		if e.Last {
			b = strconv.AppendUint(append(b, `,"id":`...), e.ID, 10)
		}
		return append(b, `,"data":`...), "}\n"
	}
	b = append(append(append(b, "event: "...), e.Kind...), '\n')
	if e.Last {
		b = append(strconv.AppendUint(append(b, "id: "...), e.ID, 10), '\n')
	}
	return append(b, "data: "...), "\n\n"
}

// acknowledge records what the client of a watch has applied.
func (h *handler) acknowledge(w *response, r *nethttp.Request) error {
	if err := noParams(r); err != nil {
		return err
	}
	var body api.AckRequest
	if err := decodeBody(r, &body); err != nil {
		return err
	}
	if body.Index == nil {
		return invalid("index", "is missing: send the id of the last event that was applied")
	}
	err := h.node.Watchers().Acknowledge(mux.Vars(r)["id"], *body.Index)
	return respondToWatchChange(w, err, "; resume the watch on any node, and acknowledge with its new id")
}

// endWatch removes an acknowledging watch whose data the client no longer uses, so that drains do not wait for it.
func (h *handler) endWatch(w *response, r *nethttp.Request) error {
	if err := noParams(r); err != nil {
		return err
	}
	return respondToWatchChange(w, h.node.Watchers().Remove(mux.Vars(r)["id"]), "")
}

func respondToWatchChange(w *response, err error, hint string) error {
	if errors.Is(err, drain.ErrUnknownWatch) {
		return api.NewProblem(api.CodeWatchNotFound, err.Error()+hint)
	}
	if err != nil {
		return err
	}
	w.WriteHeader(nethttp.StatusNoContent)
	return nil
}
