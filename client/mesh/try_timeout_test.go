package mesh

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/client/retry"
)

// TestBodyMayTakeLongerThanTryTimeout: failsafe-go canceled the context of a try before its body was read (issues #65
// and
// #123).
func TestBodyMayTakeLongerThanTryTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		const timeout = 50 * time.Millisecond
		s.serve(func(w http.ResponseWriter, _ *http.Request) {
			w.(http.Flusher).Flush()
			time.Sleep(3 * timeout)
			fmt.Fprint(w, "late")
		})
		get(t, s.client(WithTryTimeout(timeout)), 200, "late")
		get(t, s.client(WithTryTimeout(timeout), WithHedging(Hedging{After: time.Second})), 200, "late")
	})
}

func TestTryTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		s.serve(func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		})
		_, err := post(t, s.client(WithTryTimeout(20*time.Millisecond)), strings.NewReader("ten"))
		var timeout interface{ Timeout() bool }
		if !errors.As(err, &timeout) || !timeout.Timeout() || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a timeout", err)
		}
	})
}

// respondAfter returns a handler that responds after d, without reading the body.
func (n *counter) respondAfter(d time.Duration) http.HandlerFunc {
	return func(http.ResponseWriter, *http.Request) {
		n.Add(1)
		time.Sleep(d)
	}
}

func TestUploads(t *testing.T) {
	large := make([]byte, 8<<20)
	inVirtualTime(t, "slow caller", func(t *testing.T, s *testService, p *protocol) {
		body, feed := io.Pipe()
		go func() {
			for range 3 {
				_, _ = io.WriteString(feed, "a")
				time.Sleep(time.Minute)
			}
			_ = feed.Close()
		}()
		r, err := post(t,
			s.client(WithBase(s.serveInMemory(p, new(counter).respond(200))), WithTryTimeout(15*time.Second)), body)
		checkResponse(t, r, err, 200, "200 aaa")
	})
	inVirtualTime(t, "slow instance", func(t *testing.T, s *testService, p *protocol) {
		var tries atomic.Int64
		read := func(_ http.ResponseWriter, r *http.Request) {
			tries.Add(1)
			for range 20 {
				time.Sleep(time.Second)
				_, _ = io.CopyN(io.Discard, r.Body, r.ContentLength/20)
			}
		}
		c := s.client(WithBase(s.serveInMemory(p, read, read)), WithTryTimeout(15*time.Second))
		c.Timeout = 25 * time.Second
		r, err := post(t, c, bytes.NewReader(large), "Idempotency-Key", "1")
		checkResponse(t, r, err, 200, "")
		if tries.Load() != 1 {
			t.Errorf("%d tries, want 1", tries.Load())
		}
	})
	inVirtualTime(t, "instance does not read", func(t *testing.T, s *testService, p *protocol) {
		c := s.client(WithBase(s.serveInMemory(p, new(counter).respondAfter(time.Minute))),
			WithTryTimeout(15*time.Second))
		if _, err := post(t, c, bytes.NewReader(large)); !errors.Is(err, retry.ErrTryTimeout) {
			t.Errorf("got %v, want %v", err, retry.ErrTryTimeout)
		}
	})
}
