package mesh

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"

	"github.com/musterhq/muster/internal/client/outcome"
)

// responseBody ends its try when it has been read or closed.
// The context of the try must not be canceled before.
type responseBody struct {
	io.ReadCloser
	try    *try
	closed atomic.Bool // Close makes a concurrent Read fail, which is no fault of the instance
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && !b.closed.Load() {
		b.try.end(b.try.judgeEndOfBody(err))
	}
	return n, err
}

func (b *responseBody) Close() error {
	b.closed.Store(true)
	err := b.ReadCloser.Close()
	b.try.end(outcome.Outcome{Cause: outcome.Success})
	return err
}

func (t *try) closeResponse() {
	if t.response != nil {
		t.response.Body.Close()
	}
}

// upgradedBody is the connection of a response with status 101.
type upgradedBody struct {
	io.ReadWriteCloser
	try *try
}

// CloseWrite closes the sending side. A reverse proxy that does not find this method closes both
// sides.
func (b *upgradedBody) CloseWrite() error {
	if conn, ok := b.ReadWriteCloser.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return fmt.Errorf("CloseWrite: %w", http.ErrNotSupported)
}

func (b *upgradedBody) Close() error {
	err := b.ReadWriteCloser.Close()
	b.try.end(outcome.Outcome{Cause: outcome.Success})
	return err
}

// maxPrefetch is how many bytes of a response body are prefetched.
const maxPrefetch = 64 << 10

// prefetchResponse reads the response body in the background, while the call waits for another.
// So the connection can be reused, and the caller can still read the body if the deadline passes in
// the meantime.
func (t *try) prefetchResponse() {
	r := t.response
	if r == nil {
		return
	}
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
