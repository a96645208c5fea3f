package http

import (
	"errors"
	"mime"
	nethttp "net/http"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gorilla/mux"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/quota"
	"github.com/musterhq/muster/node/watch"
)

func (h *handler) parseWatchRequest(w *response, r *nethttp.Request) (node.WatchRequest, error) {
	p := newParams(r)
	joining := p.services(api.ParamNewService)
	req := node.WatchRequest{
		All:         p.flag(api.ParamAll),
		Services:    append(p.services(api.ParamService), joining...),
		Joining:     joining,
		Checksum:    p.flag(api.ParamChecksum),
		Query:       h.query(w, r, p),
		Consistency: p.minIndex(),
		Transitions: p.flag(api.ParamTransitions),
		Application: p.service(api.ParamCaller),
	}
	req.Query.Status = p.status()
	req.Index, req.Resume = p.index(api.ParamIndex)
	req.Ack, _ = p.text(api.ParamAck)
	if r.Method == nethttp.MethodHead {
		req.Ack = "" // Drains must not wait for a client that gets no events.
	}

	// An EventSource in a browser reconnects with its original URL, and sends the id of its latest
	// event in this header.
	if id := r.Header.Get(api.HeaderLastEventID); id != "" {
		index, err := strconv.ParseUint(id, 10, 64)
		if err != nil {
			p.fail(api.HeaderLastEventID, "must be an event ID, not %q", id)
		}
		req.Index = index
		req.Resume = true
	}
	return req, p.err()
}

// negotiateFormat returns the content type that the client prefers.
// The default is server-sent events.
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
			best = format
			bestQuality = quality
		}
	}
	if best == "" {
		return "", invalid("Accept", "must include %s or %s", api.TypeEventStream, api.TypeNDJSON)
	}
	return best, nil
}

// watch streams the selected services and their changes until the client closes the connection or
// the node ends the watch.
func (h *handler) watch(w *response, r *nethttp.Request) error {
	req, err := h.parseWatchRequest(w, r)
	if err != nil {
		return err
	}
	format, err := negotiateFormat(r)
	if err != nil {
		return err
	}
	opened, err := h.node.Watch(r.Context(), w.caller, req)
	if err != nil {
		return err
	}
	defer opened.Close()

	w.setIndex(opened.Index)
	w.setAge(opened.Age)
	w.Header().Set("Content-Type", format)
	w.Header().Set("X-Accel-Buffering", "no") // tells nginx not to buffer events
	if r.Method == nethttp.MethodHead {
		w.WriteHeader(nethttp.StatusOK)
		return nil
	}
	h.metrics.streams.Inc()
	defer h.metrics.streams.Dec()

	s := &stream{w: w, control: nethttp.NewResponseController(w), format: format, metrics: h.metrics}
	s.body = pieceWriter{w: w, nextPiece: func() { s.beginPiece(pieceSize) }}
	defer h.node.OnShutdown(s.interrupt)()
	defer h.node.OnRevoked(w.caller, func(error) { s.interrupt() })()
	if err := opened.Run(r.Context(), s.send, s.beforeEvents); w.status == 0 {
		return err // Nothing was sent, for example because a limit has refused the first events.
	}

	// Once the stream has begun, its error is not sent: the client resumes the watch, whatever has
	// ended it.
	s.renewDeadline() // for the end of the stream
	return nil
}

// stream writes the events of one watch. A write deadline ends it if the client does not read.
// The errors of setting a deadline are ignored, because writers in tests have no deadline.
type stream struct {
	w       *response
	body    pieceWriter
	control *nethttp.ResponseController
	format  string // the content type
	metrics *metrics
	buffer  []byte

	hasWaited bool // the next piece need not wait in the queue again, unless it is large

	kind    api.EventType // of the last event
	counter prometheus.Counter

	renewed time.Time                 // when the deadline was set
	end     atomic.Pointer[time.Time] // the final deadline; nil until interrupt is called
}

// interrupt ends the stream soon, even if its client does not read. It can be called concurrently.
func (s *stream) interrupt() {
	s.end.CompareAndSwap(nil, new(time.Now().Add(shutdownDelay)))
	_ = s.control.SetWriteDeadline(*s.end.Load())
}

// renewDeadline gives the client [eventTimeout] for the next piece, or up to a second less. A new
// deadline for each event would make a change for many watches more expensive.
func (s *stream) renewDeadline() {
	if time.Since(s.renewed) < time.Second {
		return
	}
	s.renewed = time.Now()
	_ = s.control.SetWriteDeadline(s.renewed.Add(eventTimeout))
	if s.end.Load() != nil {
		s.interrupt()
	}
}

// send implements [node.Send].
func (s *stream) send(events ...watch.Event) error {
	if s.w.status == 0 {
		s.w.WriteHeader(nethttp.StatusOK)
	}

	size := 0
	for _, e := range events {
		size += len(e.Data)
	}
	s.beginPiece(size)
	s.body.written = 0

	for _, e := range events {
		var end string
		s.buffer, end = appendEventHeader(s.buffer[:0], s.format, e)
		for _, part := range [][]byte{s.buffer, e.Data, []byte(end)} {
			if _, err := s.body.Write(part); err != nil {
				return err
			}
		}
		s.count(e.Kind)
	}

	err := s.control.Flush()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.w.slowClient = true
	}
	return err
}

// beforeEvents waits as for a small write, because the size of the next events is not known yet.
func (s *stream) beforeEvents() {
	s.w.waitInQueue(quota.SmallWrite)
	s.hasWaited = true
}

func (s *stream) beginPiece(bytes int) {
	if !s.hasWaited || bytes > quota.SmallWrite {
		s.w.waitInQueue(bytes)
	}
	s.hasWaited = false
	s.renewDeadline()
}

// count counts an event. It keeps the counter of the last event, because most events are of the
// same kind as the one before, and looking up a counter takes time.
func (s *stream) count(kind api.EventType) {
	if kind != s.kind {
		s.kind = kind
		s.counter = s.metrics.events.WithLabelValues(string(kind))
	}
	s.counter.Inc()
}

// appendEventHeader appends what precedes the data of an event, and returns what follows it. The
// data itself is shared by many streams, so it is not copied.
func appendEventHeader(b []byte, format string, e watch.Event) (_ []byte, end string) {
	if format == api.TypeNDJSON { // see [api.Event]
		b = append(b, `{"event":"`...)
		b = append(b, e.Kind...)
		b = append(b, '"')
		if e.Last {
			b = append(b, `,"id":`...)
			b = strconv.AppendUint(b, e.ID, 10)
		}
		return append(b, `,"data":`...), "}\n"
	}

	b = append(b, "event: "...)
	b = append(b, e.Kind...)
	b = append(b, '\n')
	if e.Last {
		b = append(b, "id: "...)
		b = strconv.AppendUint(b, e.ID, 10)
		b = append(b, '\n')
	}
	return append(b, "data: "...), "\n\n"
}

func (h *handler) acknowledge(w *response, r *nethttp.Request) error {
	var body api.AckRequest
	if err := h.decodeBody(w, r, &body); err != nil {
		return err
	}
	if body.Index == nil {
		return invalid("index", "is required; set it to the ID of the last event that the client processed")
	}
	return w.noContent(h.node.Acknowledge(r.Context(), w.caller, mux.Vars(r)["id"], *body.Index))
}

func (h *handler) endWatch(w *response, r *nethttp.Request) error {
	return w.noContent(h.node.EndWatch(r.Context(), w.caller, mux.Vars(r)["id"]))
}
