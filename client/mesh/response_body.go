package mesh

import (
	"bytes"
	"cmp"
	"io"
	"net/http"

	"github.com/musterhq/muster/lb"
)

// responseBody ends its try when it has been read or closed. The context of the try must not be canceled before.
type responseBody struct {
	io.ReadCloser
	try *try
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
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
	err := b.ReadCloser.Close()
	b.try.end(nil, lb.Neutral)
	return err
}

// upgradedBody is the connection of a response with status 101.
type upgradedBody struct {
	io.ReadWriteCloser
	try *try
}

// CloseWrite closes the sending side. A reverse proxy that does not find this method closes both sides.
func (b *upgradedBody) CloseWrite() error { return closeWrite(b.ReadWriteCloser) }

func (b *upgradedBody) Close() error {
	err := b.ReadWriteCloser.Close()
	b.try.end(nil, lb.Neutral)
	return err
}

// maxPrefetch is how many bytes of a response body prefetch reads.
const maxPrefetch = 64 << 10

// prefetch reads the body of a response in the background, while its call waits for a better one. So the connection can be
// reused, and the caller can still read the body if the deadline passes in the meantime.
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
			rest = errorReader{cmp.Or(err, io.EOF)}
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
