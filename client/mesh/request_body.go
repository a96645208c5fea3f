package mesh

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
)

// errBodyReturned is what a try reads after it has returned the original body.
var errBodyReturned = errors.New("mesh: another try uses the request body")

// requestBody gives each try of a call its own request body. The first try borrows the original body. Later tries get a
// new one from GetBody. Without GetBody, they borrow the original again, as long as nothing of it has been read.
type requestBody struct {
	getBody func() (io.ReadCloser, error) // can be nil
	empty   bool

	mu       sync.Mutex
	original io.ReadCloser // nil after it was closed
	borrowed *borrowedBody // the last one
	read     bool          // whether a try has started to read the original
	broken   bool          // whether reading the original failed
	done     bool          // whether the call starts no more tries
}

func newRequestBody(req *http.Request) *requestBody {
	return &requestBody{original: req.Body, getBody: req.GetBody, empty: req.Body == nil || req.Body == http.NoBody}
}

// repeatable reports whether any number of tries can have a body, even at the same time.
func (b *requestBody) repeatable() bool { return b.empty || b.getBody != nil }

// available reports whether another try can have a body after the last one has ended.
func (b *requestBody) available() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.repeatable() || !b.read
}

// next returns the body for the next try.
func (b *requestBody) next() (io.ReadCloser, error) {
	if b.empty {
		return http.NoBody, nil
	}
	b.mu.Lock()
	if b.borrowed != nil && b.getBody != nil {
		b.mu.Unlock() // GetBody may take long, and the first try must be able to read and close the original.
		return b.getBody()
	}
	defer b.mu.Unlock()
	if b.read || b.original == nil {
		return nil, errBodyReturned
	}
	if b.borrowed != nil {
		b.borrowed.returned = true
	}
	b.borrowed = &borrowedBody{owner: b}
	return b.borrowed, nil
}

// failed reports whether reading the caller's body failed. That says nothing about the instance.
func (b *requestBody) failed() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.broken
}

// close closes the original body, or lets the try that borrows it close it. The call must start no more tries.
func (b *requestBody) close() {
	if b.empty {
		return
	}
	b.mu.Lock()
	b.done = true
	if b.borrowed == nil || b.borrowed.returned {
		b.closeOriginalAndUnlock()
	} else {
		b.mu.Unlock()
	}
}

// closeOriginalAndUnlock closes the original body without holding b.mu, because Close may take long.
func (b *requestBody) closeOriginalAndUnlock() {
	original := b.original
	b.original = nil
	b.mu.Unlock()
	if original != nil {
		_ = original.Close()
	}
}

// borrowedBody is the original body while one try uses it. Its Close closes the original only if no other try can use
// it.
type borrowedBody struct {
	owner    *requestBody
	returned bool // guarded by owner.mu
}

func (l *borrowedBody) Read(p []byte) (int, error) {
	b := l.owner
	b.mu.Lock()
	if l.returned || b.original == nil {
		b.mu.Unlock()
		return 0, errBodyReturned
	}
	b.read = true
	original := b.original
	b.mu.Unlock()
	n, err := original.Read(p)
	if err != nil && err != io.EOF {
		b.mu.Lock()
		b.broken = !l.returned // Otherwise the read failed because the body was closed.
		b.mu.Unlock()
	}
	return n, err
}

func (l *borrowedBody) Close() error {
	b := l.owner
	b.mu.Lock()
	if !l.returned && (b.read || b.done || b.getBody != nil) {
		l.returned = true
		b.closeOriginalAndUnlock()
		return nil
	}
	l.returned = true
	b.mu.Unlock()
	return nil
}

// tryBody closes a request body when the context of its try ends. Over HTTP/1, net/http waits for a pending Read even
// if the context has ended, and Close unblocks the Read.
type tryBody struct {
	io.ReadCloser
	stop    func() bool
	reading atomic.Bool
	cut     atomic.Bool // whether the body was closed during a Read
	once    sync.Once
	err     error
}

func newTryBody(ctx context.Context, body io.ReadCloser) *tryBody {
	b := &tryBody{ReadCloser: body}
	b.stop = context.AfterFunc(ctx, func() { _ = b.close() })
	return b
}

func (b *tryBody) Read(p []byte) (int, error) {
	b.reading.Store(true)
	defer b.reading.Store(false)
	return b.ReadCloser.Read(p)
}

func (b *tryBody) Close() error {
	b.stop()
	return b.close()
}

func (b *tryBody) close() error {
	b.once.Do(func() {
		b.cut.Store(b.reading.Load())
		b.err = b.ReadCloser.Close()
	})
	return b.err
}

// blocked reports whether the try was waiting for the caller's data when its context ended.
func (b *tryBody) blocked() bool { return b != nil && (b.cut.Load() || b.reading.Load()) }
