package mesh

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/internal/client/mesh/pool"
)

// errBodyReturned is what a try reads if the call has taken the body back.
var errBodyReturned = errors.New("mesh: request body is in use by another try of the same call")

// maxSmallBody is the length up to which a body is copied. net/http recognizes a body in memory by
// its type, and then sends it in one packet with the headers.
const maxSmallBody = 4 << 10

// requestBody gives each try of a call a request body. With GetBody, each try has its own, and
// tries may run at the same time. Without it, one try after the other borrows the original, until
// one begins to read it.
type requestBody struct {
	original io.ReadCloser                 // can be nil
	getBody  func() (io.ReadCloser, error) // can be nil
	length   int64                         // 0 or less if it is unknown
	inMemory bool                          // whether a read can neither block nor fail

	given    atomic.Bool // with GetBody: whether a try has got the original
	borrower *tryBody    // without GetBody: the try that may read the original; can be nil
}

func (b *requestBody) init(r *http.Request, isProxied bool) {
	b.original = r.Body
	b.getBody = r.GetBody
	b.length = r.ContentLength
	b.inMemory = isProxied && r.GetBody != nil
}

func (b *requestBody) empty() bool { return b.original == nil || b.original == http.NoBody }

// repeatable reports whether any number of tries can have a body, even at the same time.
func (b *requestBody) repeatable() bool { return b.empty() || b.getBody != nil }

// openFor returns the body for the request of a try. The error is a [pool.ErrInvalidRequest].
func (b *requestBody) openFor(t *try) (io.ReadCloser, error) {
	if b.empty() {
		return b.original, nil
	}
	if b.getBody == nil {
		b.borrower = t.watchBody(b.original)
		return b.borrower, nil
	}

	body := b.original
	if b.given.Swap(true) {
		var err error
		if body, err = b.getBody(); err != nil {
			return nil, invalidBody(err)
		}
	}
	_, isBuffer := body.(io.WriterTo) // The bytes and strings of http.NewRequest are.
	isSmall := b.length > 0 && b.length <= maxSmallBody
	switch {
	case b.inMemory:
		return body, nil
	case isBuffer && isSmall:
		return copySmallBody(body, b.length)
	default:
		watched := t.watchBody(body)
		watched.own()
		return watched, nil
	}
}

// copySmallBody reads and closes a body, so that a wrong length is found before anything is sent.
func copySmallBody(body io.ReadCloser, length int64) (io.ReadCloser, error) {
	defer func() { _ = body.Close() }()
	data := make([]byte, length+1)
	n, err := io.ReadFull(body, data)
	hasEnded := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	if err != nil && !hasEnded {
		return nil, invalidBody(err)
	}
	if int64(n) != length {
		return nil, invalidBody(wrongLength(length))
	}
	return io.NopCloser(bytes.NewReader(data[:n])), nil
}

func invalidBody(err error) error { return fmt.Errorf("%w: %w", pool.ErrInvalidRequest, err) }

func wrongLength(declared int64) error {
	return fmt.Errorf("body length does not match ContentLength (%d bytes)", declared)
}

// reclaim reports whether another try can have a body.
// If so, an earlier try can no longer begin to read the original.
func (b *requestBody) reclaim() bool {
	if b.borrower == nil {
		return true
	}
	if !b.borrower.giveBack() {
		return false
	}
	b.borrower = nil
	return true
}

// close closes the original, or leaves that to the try that has it. No further try may start.
func (b *requestBody) close() {
	switch {
	case b.borrower != nil:
		b.borrower.own() // After an early response, it may not have begun to read yet.
	case b.original != nil && !b.given.Load():
		_ = b.original.Close()
	}
}

// tryBody is a request body as one try reads it. It tells the delays and errors of the caller from
// those of the instance. It is safe for concurrent use.
type tryBody struct {
	source io.ReadCloser
	length int64 // 0 or less if it is unknown
	timer  *tryTimer

	mu       sync.Mutex
	owned    bool // whether the source belongs to this try for good, so that Close closes it
	returned bool // whether the call has taken the source back
	closed   bool
	waiting  bool  // whether a Read is pending, or was when the body was closed
	count    int64 // bytes read
	err      error // of the source, before the body was closed
}

// watchBody sets and returns the body of a try. It is closed when the context of the try ends: over
// HTTP/1, net/http waits for a pending Read even then, and only Close unblocks that.
func (t *try) watchBody(source io.ReadCloser) *tryBody {
	b := &tryBody{source: source, length: t.call.body.length, timer: &t.timer}
	context.AfterFunc(t.ctx, func() { _ = b.Close() })
	t.body = b
	return b
}

// own takes the source for good. It returns false if the call has taken it back.
func (b *tryBody) own() bool {
	b.mu.Lock()
	if b.returned {
		b.mu.Unlock()
		return false
	}
	closeIsDue := b.closed && !b.owned
	b.owned = true
	b.mu.Unlock()
	if closeIsDue {
		_ = b.source.Close()
	}
	return true
}

// giveBack returns the source to the call. It returns false if the try has begun to read.
func (b *tryBody) giveBack() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.returned = !b.owned
	return b.returned
}

// Read restarts the timer of the try: the connection reads more only when it has sent the last part.
func (b *tryBody) Read(p []byte) (int, error) {
	if !b.own() {
		return 0, errBodyReturned
	}
	b.mu.Lock()
	if !b.closed {
		b.waiting = true
	}
	b.mu.Unlock()

	b.timer.pause()
	n, err := b.source.Read(p)
	b.timer.restart()

	b.recordRead(n, err)
	return n, err
}

func (b *tryBody) recordRead(n int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.waiting = false
	b.count += int64(n)
	hasEnded := err == io.EOF //nolint:errorlint // A wrapped EOF is an error.
	isShort := hasEnded && b.count < b.length
	isLong := b.length > 0 && b.count > b.length
	switch {
	case isShort, isLong:
		b.err = wrongLength(b.length)
	case err != nil && !hasEnded:
		b.err = err
	}
}

func (b *tryBody) Close() error {
	b.mu.Lock()
	closesSource := b.owned && !b.closed
	b.closed = true
	b.mu.Unlock()
	if closesSource {
		return b.source.Close()
	}
	return nil
}

// failure returns what is wrong with the caller's body, or nil. b can be nil.
func (b *tryBody) failure() error {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

// waitsForCaller reports whether the try was waiting for the caller's data. b can be nil.
func (b *tryBody) waitsForCaller() bool {
	if b == nil {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waiting
}
