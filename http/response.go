package http

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	nethttp "net/http"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node"
)

// response is a response writer that records what was written, for metrics, logs and panics.
type response struct {
	nethttp.ResponseWriter
	start  time.Time
	route  string
	caller node.Caller
	status int   // 0 until the response begins
	bytes  int64 // of the body

	slowClient bool // the client has missed a deadline

	conn connection

	// closeConnection reports whether the connection must be closed after this response. If it is
	// nil, the connection stays open.
	closeConnection func() bool
}

// Unwrap returns the original writer, for [nethttp.ResponseController].
func (w *response) Unwrap() nethttp.ResponseWriter { return w.ResponseWriter }

func (w *response) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
		w.renewDeadline()
		if w.closeConnection != nil && w.closeConnection() {
			w.Header().Set("Connection", "close")
		}
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *response) Write(b []byte) (int, error) {
	if w.status == 0 {
		w.WriteHeader(nethttp.StatusOK)
	}
	n, err := w.ResponseWriter.Write(b)
	w.bytes += int64(n)
	w.slowClient = w.slowClient || errors.Is(err, os.ErrDeadlineExceeded)
	return n, err
}

// setIndex sets the index of the state that the response shows, or at which the write was
// committed.
func (w *response) setIndex(index uint64) {
	w.Header().Set(api.HeaderIndex, strconv.FormatUint(index, 10))
}

// setAge sets how old the state that the response shows may be.
func (w *response) setAge(age time.Duration) {
	w.Header().Set(api.HeaderAge, strconv.FormatInt(age.Milliseconds(), 10))
}

// renewDeadline gives the client [responseTimeout] to receive what is written next.
func (w *response) renewDeadline() {
	// Writers in tests have no deadline, so ignore the error.
	_ = nethttp.NewResponseController(w).SetWriteDeadline(time.Now().Add(responseTimeout))
}

// waitInQueue waits until the connection may send a number of bytes.
func (w *response) waitInQueue(bytes int) {
	if w.conn.counted != nil {
		w.conn.counted.BeforeWrite(bytes)
	}
}

// writeJSON writes v as the whole response.
func (w *response) writeJSON(status int, v any) error {
	body, err := encode(v)
	if err != nil {
		return err
	}
	w.writeBody(status, api.TypeJSON, body)
	return nil
}

// respond writes the result of a call as the whole response, or returns its error.
func (w *response) respond(result any, err error) error {
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, result)
}

// computeResponse responds with a result that may be large or take long. It calls result and
// encodes the value within the node's CPU limit. The memory of the response counts in the caller's
// quota until the response is sent.
func (h *handler) computeResponse(w *response, r *nethttp.Request, result func(context.Context) (any, error)) error {
	var body []byte
	err := h.node.Compute(r.Context(), w.caller, func(ctx context.Context) (err error) {
		body, err = w.encoder(result)(ctx)
		return err
	})
	if err == nil {
		w.writeBody(nethttp.StatusOK, api.TypeJSON, body)
	}
	return err
}

// encoder returns a function that calls result, encodes the value, and reserves its memory.
func (w *response) encoder(result func(context.Context) (any, error)) node.Encoder {
	return func(ctx context.Context) ([]byte, error) {
		v, err := result(ctx)
		if err != nil {
			return nil, err
		}
		body, err := encode(v)
		if err != nil {
			return nil, err
		}
		return body, w.caller.Reserve(nil, len(body))
	}
}

// shareList responds with a list that depends only on the view and the URL; see
// [node.View.ShareList].
func (w *response) shareList(r *nethttp.Request, view node.View, encoder node.Encoder) error {
	params := r.URL.Query()
	for _, name := range viewParams {
		params.Del(name)
	}
	body, err := view.ShareList(r.Context(), r.URL.Path+"?"+params.Encode(), encoder)
	if err == nil {
		w.writeBody(nethttp.StatusOK, api.TypeJSON, body)
	}
	return err
}

// noContent responds without a body if a call has succeeded. It returns the error of the call.
func (w *response) noContent(err error) error {
	if err == nil {
		w.WriteHeader(nethttp.StatusNoContent)
	}
	return err
}

// writeBody writes the whole response. It ignores errors: they mean that the client has
// disconnected.
func (w *response) writeBody(status int, contentType string, body []byte) {
	header := w.Header()
	header.Set("Content-Type", contentType)
	header.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	for piece := range slices.Chunk(body, pieceSize) {
		w.waitInQueue(len(piece))
		if w.writeInBatch(piece) != nil {
			return
		}
	}
}

// writeInBatch is like Write. With TLS, it needs fewer system calls.
func (w *response) writeInBatch(b []byte) (err error) {
	if w.conn.batching == nil || len(b) < minBatch {
		_, err = w.Write(b)
		return err
	}
	err = w.conn.batching.batch(func() error {
		_, writeErr := w.Write(b)
		flushErr := nethttp.NewResponseController(w).Flush()
		if writeErr != nil {
			return writeErr
		}
		return flushErr
	})
	w.slowClient = errors.Is(err, os.ErrDeadlineExceeded)
	return err
}

// pieceWriter writes a snapshot or events in pieces of at most [pieceSize]. The function nextPiece
// renews the deadline for each piece, so that a client with a slow connection can receive
// everything.
type pieceWriter struct {
	w         *response
	nextPiece func() // called between two pieces
	written   int    // bytes of the current piece
}

func (p *pieceWriter) Write(b []byte) (total int, err error) {
	for part := range slices.Chunk(b, pieceSize) {
		p.written += len(part)
		if p.written > pieceSize {
			p.written = len(part)
			p.nextPiece()
		}
		n, err := p.w.Write(part)
		total += n
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

// encode returns v as JSON with a line break at the end, for terminals.
func encode(v any) ([]byte, error) {
	b, err := api.Encode(v)
	return append(b, '\n'), err
}

// problemOf converts an error into a problem document. It logs internal errors, because the
// document hides their cause from the client.
func (h *handler) problemOf(w *response, r *nethttp.Request, err error) *api.Problem {
	problem := api.ProblemFromError(err)
	if isWrite(r) {
		problem = api.WriteProblemFromError(err)
	}
	if problem.Code == api.CodeInternal {
		h.log.LogAttrs(w.caller.LogContext(), slog.LevelError, "request failed",
			slog.String("route", w.route), slog.String("path", loggedPath(r)), slog.Any("error", err))
	}
	return problem
}

func (h *handler) writeError(w *response, r *nethttp.Request, err error) {
	problem := h.problemOf(w, r, err)
	if problem.Code == api.CodeUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="muster"`)
	}
	if problem.Code.Retryable() {
		w.Header().Set("Retry-After", strconv.Itoa(int(api.RetryAfter.Seconds())))
	}
	body, err := encode(problem)
	if err != nil {
		panic(fmt.Sprintf("encode problem document: %v", err)) // Encoding strings and numbers can't fail.
	}
	w.writeBody(problem.Status, api.TypeProblem, body)
}

// isWrite reports whether a request may change something. Then an error must say whether it did.
func isWrite(r *nethttp.Request) bool {
	switch r.Method {
	case nethttp.MethodGet, nethttp.MethodHead, nethttp.MethodOptions, nethttp.MethodTrace:
		return false
	default:
		return true
	}
}
