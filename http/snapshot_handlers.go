package http

import (
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/node"
)

// saveSnapshot streams the state. Unlike other reads, it is linearizable unless the request accepts
// a stale state.
func (h *handler) saveSnapshot(w *response, r *nethttp.Request) error {
	p := newParams(r)
	// Backup scripts for Consul send the parameter stale without a value.
	if slices.Equal(p.unread[api.ParamStale], []string{""}) {
		p.unread.Set(api.ParamStale, "true")
	}
	stale := p.flag(api.ParamStale)
	c := p.consistency()
	if err := p.err(); err != nil {
		return err
	}
	acceptsStale := stale || c.MaxStale != nil
	if !acceptsStale {
		c.Linearizable = true
	}

	backup, age, err := h.node.Backup(r.Context(), w.caller, c)
	if err == nil || errors.Is(err, fault.ErrTooStale) {
		w.setAge(age)
	}
	if err != nil {
		return err
	}

	w.setIndex(backup.Index())
	w.Header().Set("Content-Type", api.TypeSnapshot)
	w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="muster-%d.snapshot"`, backup.Index()))
	w.WriteHeader(nethttp.StatusOK)
	if r.Method == nethttp.MethodHead {
		return nil
	}

	beginPiece := func() {
		w.waitInQueue(pieceSize)
		w.renewDeadline()
	}
	beginPiece()
	if _, err := backup.WriteTo(&pieceWriter{w: w, nextPiece: beginPiece}); err != nil {
		panic(nethttp.ErrAbortHandler) // Closing the connection tells the client that the snapshot is incomplete.
	}
	return nil
}

func (h *handler) restoreSnapshot(w *response, r *nethttp.Request) error {
	p := newParams(r)
	tokens := p.tokenChoice()
	if err := p.err(); err != nil {
		return err
	}
	if err := refuseHeaders(r, api.HeaderIdempotencyKey); err != nil {
		return err
	}
	isSnapshot := func(mediaType string) bool { return mediaType == api.TypeSnapshot }
	if err := checkContentType(r, api.TypeSnapshot, isSnapshot); err != nil {
		return err
	}

	body := &upload{control: nethttp.NewResponseController(w), body: r.Body, isStopping: h.node.ShuttingDown}
	defer h.node.OnShutdown(body.interrupt)()
	restored, err := h.node.Restore(r.Context(), w.caller, tokens, body)
	if err != nil {
		w.slowClient = errors.Is(body.err, fault.ErrTimeout)
		return err
	}
	w.setIndex(restored.Index)
	return w.writeJSON(nethttp.StatusOK, restored)
}

func (p *params) tokenChoice() fsm.TokenChoice {
	text, given := p.text(api.ParamTokens)
	choices := map[string]fsm.TokenChoice{
		api.KeepTokens:    fsm.KeepTokens,
		api.RestoreTokens: fsm.RestoreTokens,
	}
	choice, known := choices[text]
	if given && !known {
		p.fail(api.ParamTokens, "must be %s or %s, not %q", api.KeepTokens, api.RestoreTokens, text)
	}
	return choice
}

// upload reads a large body. It times out if the client takes longer than [requestTimeout] for a
// piece, and ends when the server stops.
type upload struct {
	control    *nethttp.ResponseController
	body       io.Reader
	isStopping func() bool
	bytes      int64
	nextPiece  int64 // the offset in the body at which the next piece begins

	mu  sync.Mutex
	err error // of the last Read
}

func (u *upload) Read(b []byte) (int, error) {
	if err := u.extendDeadline(); err != nil {
		return 0, err
	}
	n, err := u.body.Read(b)
	u.bytes += int64(n)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.err = u.explain(err)
	return n, u.err
}

// extendDeadline gives the client [requestTimeout] when a new piece begins. It does not change the
// deadline after the end of the body, because net/http then reads the connection itself, to notice
// when the client closes it.
func (u *upload) extendDeadline() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.err == nil && u.isStopping() {
		u.err = node.ErrShuttingDown
	}
	if u.err == nil && u.bytes >= u.nextPiece {
		u.nextPiece = u.bytes + pieceSize
		_ = u.control.SetReadDeadline(time.Now().Add(requestTimeout)) // Writers in tests have no deadline.
	}
	return u.err
}

// interrupt ends a Read that waits for data.
func (u *upload) interrupt() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.err == nil {
		_ = u.control.SetReadDeadline(time.Now())
	}
}

func (u *upload) explain(err error) error {
	if tooMuch, ok := errors.AsType[*nethttp.MaxBytesError](err); ok {
		return tooLarge(tooMuch.Limit)
	}
	switch {
	case err == nil, errors.Is(err, io.EOF):
		return err
	case u.isStopping():
		return node.ErrShuttingDown
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("%w (limit=slow_client): upload stalled after %d bytes "+
			"(less than %d KiB received in %s); nothing was changed",
			fault.ErrTimeout, u.bytes, pieceSize>>10, requestTimeout)
	default:
		return invalid("body", "read failed after %d bytes: %v; nothing was changed", u.bytes, err)
	}
}
