package mesh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// next opens the body for a try that is never canceled.
func (b *requestBody) next() (io.ReadCloser, error) {
	return b.openFor(&try{call: new(call), ctx: context.Background()})
}

func newTestBody(r io.ReadCloser, getBody func() (io.ReadCloser, error)) *requestBody {
	return &requestBody{original: r, getBody: getBody}
}

func TestUnreadBodyIsBorrowedAgain(t *testing.T) {
	source := newStreamBody("ten")
	b := newTestBody(source, nil)
	first, _ := b.next()
	first.Close()
	if source.closed.Load() || !b.reclaim() {
		t.Fatal("the original was closed with the first try")
	}
	second, err := b.next()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := first.Read(make([]byte, 1)); !errors.Is(err, errBodyReturned) {
		t.Errorf("the first try can still read: %v", err)
	}
	if got, err := io.ReadAll(second); string(got) != "ten" || err != nil {
		t.Errorf("got %q, %v, want the body ten", got, err)
	}
	if b.reclaim() {
		t.Error("a used body is available")
	}
	b.close()
	if source.closed.Load() {
		t.Error("the original was closed while a try uses it")
	}
	second.Close()
	if !source.closed.Load() {
		t.Error("the original was not closed")
	}
}

func TestOriginalBodyIsAlwaysClosed(t *testing.T) {
	for name, use := range map[string]func(*requestBody){
		"no try":     func(b *requestBody) { b.close() },
		"unread":     func(b *requestBody) { r, _ := b.next(); r.Close(); b.close() },
		"late close": func(b *requestBody) { r, _ := b.next(); b.close(); r.Close() },
		"read":       func(b *requestBody) { r, _ := b.next(); _, _ = r.Read(make([]byte, 1)); r.Close(); b.close() },
	} {
		for _, getBody := range []func() (io.ReadCloser, error){
			nil, func() (io.ReadCloser, error) { return http.NoBody, nil },
		} {
			source := newStreamBody("ten")
			use(newTestBody(source, getBody))
			if !source.closed.Load() {
				t.Errorf("%s, GetBody %v: the body was not closed", name, getBody != nil)
			}
		}
	}
}

// A replayable body can share a lock between Read and GetBody.
func TestGetBodyDoesNotBlockOriginal(t *testing.T) {
	var first io.ReadCloser
	b := newTestBody(newStreamBody("ten"), func() (io.ReadCloser, error) {
		closed := make(chan struct{})
		go func() { first.Close(); close(closed) }()
		select {
		case <-closed:
			return http.NoBody, nil
		case <-time.After(5 * time.Second):
			return nil, errors.New("the original can't be closed")
		}
	})
	first, _ = b.next()
	if _, err := b.next(); err != nil {
		t.Error(err)
	}
}

func TestGetBodyError(t *testing.T) {
	b := newTestBody(newStreamBody("ten"), func() (io.ReadCloser, error) { return nil, io.ErrUnexpectedEOF })
	_, _ = b.next()
	if _, err := b.next(); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want %v", err, io.ErrUnexpectedEOF)
	}
}

// TestFailingBodyDoesNotCountAgainstInstance: the breaker would open at the first failure.
func TestFailingBodyDoesNotCountAgainstInstance(t *testing.T) {
	s := newTestService(t)
	s.serve(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })
	c := s.client(sensitiveBreaker)
	broken := errors.New("disk error")
	for range 3 {
		if _, err := post(t,
			c, io.MultiReader(strings.NewReader("ten"), errorReader{broken})); !errors.Is(err, broken) {
			t.Errorf("got %v, want %v", err, broken)
		}
	}
	r, err := post(t, c, strings.NewReader("ten"))
	checkResponse(t, r, err, 200, "")
}

func TestClosingBodyDuringReadIsNoFailure(t *testing.T) {
	source, feed := io.Pipe()
	borrowed := &tryBody{source: source, timer: new(tryTimer)}
	read := make(chan error)
	go func() {
		_, _ = borrowed.Read(make([]byte, 1))
		_, err := borrowed.Read(make([]byte, 1))
		read <- err
	}()
	_, _ = feed.Write([]byte("t"))
	_ = borrowed.Close()
	if err := <-read; err == nil || borrowed.failure() != nil {
		t.Errorf("%v; counts as failure: %v, want an error that does not count", err, borrowed.failure())
	}
}

// TestBlockedBodyDoesNotBlockCall: the caller starts to write a body and stops, while the server waits for the rest or
// closes the connection. By itself, net/http waits for a Read over HTTP/1 even if the connection is closed or the
// context has ended.
func TestBlockedBodyDoesNotBlockCall(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		t.Parallel()
		for name, serverCloses := range map[string]bool{"server waits": false, "server closes": true} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := newTestService(t)
				server := s.start(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
					_, _ = io.ReadFull(r.Body, make([]byte, len("ten")))
					if serverCloses && r.ContentLength != 0 {
						panic(http.ErrAbortHandler)
					}
					// A client shuts down TLS before it closes its socket.
					// If the handler returned, the client could still receive 200.
					if _, err := io.Copy(io.Discard, r.Body); err != nil {
						panic(http.ErrAbortHandler)
					}
				}), p)
				defer server.kill()
				tr := s.transport(WithBase(p.base()), sensitiveBreaker)
				checkCall := func() {
					r, err := (&http.Client{Transport: tr}).Do(newRequest(t, "POST", p.url(), http.NoBody))
					checkResponse(t, r, err, 200, "")
				}
				checkCall() // This leaves an idle connection, so that the timeouts concern only the body.
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				body, feed := io.Pipe()
				returned, written := make(chan struct{}), make(chan error)
				go func() {
					_, err := feed.Write([]byte("ten"))
					for <-returned; err == nil; {
						_, err = feed.Write([]byte("more"))
					}
					written <- err
				}()
				r, err := tr.RoundTrip(newRequest(t, "POST", p.url(), body).WithContext(ctx))
				close(returned)
				if err == nil {
					r.Body.Close()
					t.Fatalf("got %v, want an error", r.Status)
				}
				if !serverCloses && !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("got %v, want DeadlineExceeded", err)
				}
				checkNothingInFlight(t, tr)
				if err := <-written; !errors.Is(err, io.ErrClosedPipe) {
					t.Errorf("the writer of the body got %v", err)
				}
				if !serverCloses {
					checkCall() // The breaker of the instance must be closed.
				}
			})
		}
	})
}

// TestResponseBeforeEndOfBody also checks that the body is closed once.
func TestResponseBeforeEndOfBody(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, p *protocol) {
		s := newTestService(t)
		server := s.start(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = http.NewResponseController(w).EnableFullDuplex() // Otherwise HTTP/1 reads the body first.
			w.Header().Set("Content-Length", "3")
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			fmt.Fprint(w, "413")
			w.(http.Flusher).Flush()
		}), p)
		defer server.kill()
		source, _ := io.Pipe()
		body := &streamBody{Reader: source}
		r, err := s.client(WithBase(p.base())).Do(newRequest(t, "POST", p.url(), body))
		checkResponse(t, r, err, 413, "413")
		eventually(t, "the body is closed", body.closed.Load)
	})
}
