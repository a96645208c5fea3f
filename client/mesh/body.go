package mesh

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/lb"
)

// errBodyReturned is what a try reads if another try has the body.
var errBodyReturned = errors.New("mesh: another try uses the request body")

// requestBody gives each try of a call its own request body. With GetBody, the first try gets the
// original, and later tries a new one. Without it, all tries borrow the original, and the first
// that reads it keeps it.
type requestBody struct {
	original io.ReadCloser                 // can be nil
	getBody  func() (io.ReadCloser, error) // can be nil

	mu        sync.Mutex
	taken     bool            // whether the original is closed, or belongs to one try
	borrowers []*borrowedBody // those that may still read the original
	done      bool            // whether the call starts no more tries
}

func (b *requestBody) empty() bool { return b.original == nil || b.original == http.NoBody }

// repeatable reports whether any number of tries can have a body, even at the same time.
func (b *requestBody) repeatable() bool { return b.empty() || b.getBody != nil }

// next returns the body for the next try.
func (b *requestBody) next() (io.ReadCloser, error) {
	if b.empty() {
		return b.original, nil
	}
	b.mu.Lock()
	if b.getBody == nil {
		defer b.mu.Unlock()
		borrowed := &borrowedBody{owner: b}
		b.borrowers = append(b.borrowers, borrowed)
		return borrowed, nil
	}
	taken := b.taken
	b.taken = true
	b.mu.Unlock()
	if taken {
		return b.getBody()
	}
	return b.original, nil
}

// takeBack reports whether another try can have a body.
// If so, earlier tries can no longer begin to read the original.
func (b *requestBody) takeBack() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.borrowers = nil
	return b.repeatable() || !b.taken
}

// close closes the original body, or leaves that to the last try that borrows it.
// The call must start no more tries.
func (b *requestBody) close() {
	b.mu.Lock()
	b.done = true
	unused := b.takeIfUnused()
	b.mu.Unlock()
	if unused && b.original != nil {
		_ = b.original.Close()
	}
}

// takeIfUnused reports whether no try can read the original any more.
// The caller must hold b.mu, and then close the original.
func (b *requestBody) takeIfUnused() bool {
	unused := !b.taken && b.done && len(b.borrowers) == 0
	b.taken = b.taken || unused
	return unused
}

// borrowedBody is the original body as one try sees it. [tryBody] closes it only once.
type borrowedBody struct {
	owner *requestBody
	keeps bool // whether it has taken the original; guarded by owner.mu
}

// keep takes the original for this try. It returns false if that is no longer possible.
func (l *borrowedBody) keep() bool {
	b := l.owner
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.taken && slices.Contains(b.borrowers, l) {
		b.taken = true
		l.keeps = true
	}
	return l.keeps
}

func (l *borrowedBody) Read(p []byte) (int, error) {
	if !l.keep() {
		return 0, errBodyReturned
	}
	return l.owner.original.Read(p)
}

func (l *borrowedBody) Close() error {
	b := l.owner
	b.mu.Lock()
	b.borrowers = slices.DeleteFunc(b.borrowers, func(other *borrowedBody) bool { return other == l })
	last := l.keeps || b.takeIfUnused()
	b.mu.Unlock()
	if last {
		return b.original.Close()
	}
	return nil
}

// maxSmallBody is the length up to which a body with GetBody is not wrapped. net/http recognizes a
// body in memory by its type, and then sends it in one packet with the headers.
const maxSmallBody = 4 << 10

// setBody sets the body of the request of a try.
// If GetBody has failed, reading the body returns that error.
func (t *try) setBody(body io.ReadCloser, err error) {
	r, getBody := t.request, t.request.GetBody
	small := getBody != nil && r.ContentLength > 0 && r.ContentLength <= maxSmallBody
	if err != nil {
		body = io.NopCloser(errorReader{err})
	} else if body == nil || body == http.NoBody || small {
		r.Body = body
		return
	}
	t.body = newTryBody(t, body)
	r.Body = t.body
	if getBody != nil { // for net/http to send the request again on another connection
		r.GetBody = func() (io.ReadCloser, error) {
			again, err := getBody()
			if err != nil {
				return nil, err
			}
			t.body = newTryBody(t, again)
			return t.body, nil
		}
	}
}

// tryBody watches how net/http reads a request body, and closes it when the context of its try
// ends. Over HTTP/1, net/http waits for a pending Read even if the context has ended, and Close
// unblocks the Read.
type tryBody struct {
	io.ReadCloser
	timer   *tryTimer
	stop    func() bool
	reading atomic.Bool
	cut     atomic.Bool // whether the body was closed during a Read
	broken  atomic.Bool // whether a Read has failed before the body was closed
	closed  atomic.Bool
}

func newTryBody(t *try, body io.ReadCloser) *tryBody {
	b := &tryBody{ReadCloser: body, timer: &t.timer}
	b.stop = context.AfterFunc(t.request.Context(), func() { _ = b.close() })
	return b
}

// Read restarts the timer of the try: net/http reads more only when it has sent the last part.
func (b *tryBody) Read(p []byte) (int, error) {
	b.timer.setPaused(true)
	defer b.timer.setPaused(false)
	b.reading.Store(true)
	defer b.reading.Store(false)
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF && !b.closed.Load() {
		b.broken.Store(true)
	}
	return n, err
}

func (b *tryBody) Close() error {
	b.stop()
	return b.close()
}

func (b *tryBody) close() error {
	if b.closed.Swap(true) {
		return nil
	}
	b.cut.Store(b.reading.Load())
	return b.ReadCloser.Close()
}

// failed reports whether reading the caller's body failed. That says nothing about the instance.
func (b *tryBody) failed() bool { return b != nil && b.broken.Load() }

// blocked reports whether the try was waiting for the caller's data when its context ended.
func (b *tryBody) blocked() bool { return b != nil && (b.cut.Load() || b.reading.Load()) }

// responseBody ends its try when it has been read or closed.
// The context of the try must not be canceled before.
type responseBody struct {
	io.ReadCloser
	try *try
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.try.recordBody(err)
	}
	switch r := b.try.response; {
	case err == io.EOF && grpcStatus(r.Trailer) >= http.StatusInternalServerError:
		b.try.end(grpcError(r.Trailer), b.try.resultOfBody())
	case err == io.EOF:
		b.try.end(nil, lb.Success)
	case err != nil:
		b.try.end(err, b.try.resultOfBody())
	}
	return n, err
}

func (b *responseBody) Close() error {
	b.try.recordBody(nil) // first, because closing makes a concurrent Read fail
	err := b.ReadCloser.Close()
	b.try.end(nil, lb.Neutral)
	return err
}

// upgradedBody is the connection of a response with status 101.
type upgradedBody struct {
	io.ReadWriteCloser
	try *try
}

// CloseWrite closes the sending side. A reverse proxy that does not find this method closes both
// sides.
func (b *upgradedBody) CloseWrite() error { return closeWrite(b.ReadWriteCloser) }

func (b *upgradedBody) Close() error {
	err := b.ReadWriteCloser.Close()
	b.try.end(nil, lb.Neutral)
	return err
}

// maxPrefetch is how many bytes of a response body prefetch reads.
const maxPrefetch = 64 << 10

// prefetch reads the body of a response in the background, while its call waits for a better one.
// So the connection can be reused, and the caller can still read the body if the deadline passes in
// the meantime.
func prefetch(r *http.Response) {
	if _, started := r.Body.(*prefetchedBody); started || r.Body == http.NoBody {
		return
	}
	b := &prefetchedBody{ReadCloser: r.Body, done: make(chan struct{})}
	r.Body = b
	go func() {
		defer close(b.done)
		data, err := io.ReadAll(io.LimitReader(b.ReadCloser, maxPrefetch))
		rest := io.Reader(b.ReadCloser)
		if len(data) < maxPrefetch {
			if err == nil {
				err = io.EOF
			}
			rest = errorReader{err}
		}
		b.reader = io.MultiReader(bytes.NewReader(data), rest)
	}()
}

type prefetchedBody struct {
	io.ReadCloser
	done   chan struct{} // closed when reader is set
	reader io.Reader
}

func (b *prefetchedBody) Read(p []byte) (int, error) {
	<-b.done
	return b.reader.Read(p)
}

type errorReader struct{ err error }

func (r errorReader) Read([]byte) (int, error) { return 0, r.err }
