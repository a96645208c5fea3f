package pool

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

// fakeConn counts what the pool does with it.
type fakeConn struct {
	Conn
	streams int
	users   atomic.Int64
	closes  atomic.Int64
	broken  atomic.Bool
}

func (c *fakeConn) Multiplexed() bool { return c.streams > 1 }

func (c *fakeConn) Capacity() int {
	if c.broken.Load() {
		return 0
	}
	return c.streams
}

func (c *fakeConn) RoundTrip(*http.Request) (*http.Response, error) { return new(http.Response), nil }

func (c *fakeConn) Close() error {
	c.closes.Add(1)
	return nil
}

// fakeServer needs dialTime for each connection.
type fakeServer struct {
	streams int

	mu    sync.Mutex
	conns []*fakeConn
}

const dialTime = 100 * time.Millisecond

func (s *fakeServer) dial(ctx context.Context) (Conn, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(dialTime):
	}
	c := &fakeConn{streams: s.streams}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns = append(s.conns, c)
	return c, nil
}

func (s *fakeServer) count() (dialed, open int) {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		open += 1 - int(c.closes.Load())
	}
	return len(s.conns), open
}

func (s *fakeServer) want(t *testing.T, wantDialed, wantOpen int) {
	t.Helper()
	if dialed, open := s.count(); dialed != wantDialed || open != wantOpen {
		t.Errorf("%d connections were dialed and %d are open, want %d and %d", dialed, open, wantDialed, wantOpen)
	}
}

func withPool(t *testing.T, streams int, test func(*testing.T, *Pool, *fakeServer)) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{streams: streams}
		p := New(Config{Dial: s.dial, MaxIdle: 8, IdleTimeout: 90 * time.Second})
		defer p.Close()
		test(t, p, s)
	})
}

func use(t *testing.T, p *Pool, need Need, duration time.Duration) {
	lease, err := p.Get(t.Context(), need)
	if err != nil {
		t.Error(err)
		return
	}
	_, _ = lease.RoundTrip(nil)
	time.Sleep(duration)
	lease.Release()
}

func TestIdleConnectionGoesOnlyToRequestsThatAcceptIt(t *testing.T) {
	for _, test := range []struct {
		streams int
		need    Need
		pause   time.Duration
		dialed  int
	}{
		{1, Any, 89 * time.Second, 1},
		{1, Recent, time.Second, 1},
		{1, Recent, 2 * time.Second, 4},
		{1, Unused, 0, 4},
		{100, Recent, 2 * time.Second, 1},
	} {
		withPool(t, test.streams, func(t *testing.T, p *Pool, s *fakeServer) {
			for range 4 {
				time.Sleep(test.pause)
				use(t, p, test.need, 0)
			}
			s.want(t, test.dialed, 1)
			time.Sleep(90 * time.Second)
			s.want(t, test.dialed, 0)
		})
	}
}

func TestDialOutlastsItsRequest(t *testing.T) {
	withPool(t, 1, func(t *testing.T, p *Pool, _ *fakeServer) {
		ctx, cancel := context.WithTimeout(t.Context(), dialTime/2)
		defer cancel()
		if _, err := p.Get(ctx, Any); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want DeadlineExceeded", err)
		}
		time.Sleep(dialTime)
		if _, ok := p.TryGet(Any); !ok {
			t.Error("the next request finds no connection")
		}
	})
}

func TestBurstLeavesFewConnections(t *testing.T) {
	for streams, open := range map[int]int{1: 8, 100: 1} {
		withPool(t, streams, func(t *testing.T, p *Pool, s *fakeServer) {
			var requests sync.WaitGroup
			for range 20 {
				requests.Go(func() { use(t, p, Any, time.Second) })
			}
			requests.Wait()
			s.want(t, 20, open)
		})
	}
}

// The requests take turns on the first connection before their own dials end.
func TestConnectionThatNobodyWaitsForIsClosed(t *testing.T) {
	withPool(t, 1, func(t *testing.T, p *Pool, s *fakeServer) {
		use(t, p, Any, 0)
		var requests sync.WaitGroup
		for range 5 {
			requests.Go(func() { use(t, p, Any, time.Millisecond) })
		}
		requests.Wait()
		time.Sleep(dialTime)
		s.want(t, 5, 1)
	})
}

// A request that waits for ever fails the test as a deadlock.
func TestRandomRequestsKeepTheLimitsAndLeakNothing(t *testing.T) {
	anyTime := rapid.SampledFrom([]time.Duration{0, dialTime / 2, dialTime, 2 * time.Second})
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			s := &fakeServer{streams: rapid.IntRange(1, 3).Draw(t, "streams")}
			maxConns := rapid.IntRange(1, 4).Draw(t, "connections")
			p := New(Config{Dial: s.dial, MaxConns: maxConns, MaxIdle: 2, IdleTimeout: 3 * time.Second})
			var requests sync.WaitGroup
			defer requests.Wait()
			for range rapid.IntRange(1, 30).Draw(t, "requests") {
				need := rapid.SampledFrom([]Need{Any, Recent, Unused}).Draw(t, "need")
				event := rapid.SampledFrom([]string{"", "cancel", "break", "retire", "close idle"}).Draw(t, "event")
				duration := anyTime.Draw(t, "duration")
				requests.Go(func() { playRequest(t, p, need, event, duration) })
				time.Sleep(anyTime.Draw(t, "pause"))
				if _, open := s.count(); open > maxConns {
					t.Errorf("%d connections are open, want at most %d", open, maxConns)
				}
			}
			if rapid.Bool().Draw(t, "closes last") {
				requests.Wait()
			}
			p.Close()
			requests.Wait()
			if _, open := s.count(); open != 0 || p.size != 0 {
				t.Errorf("%d connections are open and %d are counted, want none", open, p.size)
			}
		})
	})
}

func playRequest(t *rapid.T, p *Pool, need Need, event string, duration time.Duration) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if event == "cancel" {
		time.AfterFunc(duration, cancel)
	}
	lease, err := p.Get(ctx, need)
	if err != nil {
		return
	}
	defer lease.Release()
	c := lease.entry.conn.(*fakeConn)
	if users := c.users.Add(1); users > int64(c.streams) {
		t.Errorf("a connection has %d requests, want at most %d", users, c.streams)
	}
	defer c.users.Add(-1)
	switch event {
	case "break":
		c.broken.Store(true)
	case "retire":
		lease.RetireIfUnresponsive()
	case "close idle":
		p.CloseIdle()
	}
	time.Sleep(duration)
	if c.closes.Load() > 0 {
		t.Error("a connection was closed during its request")
	}
}

// net/http says that such a connection has streams available.
func TestClosedHTTP2ConnectionThatWasNeverUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, far) }()
		settings := &http.Transport{Protocols: new(http.Protocols)}
		settings.Protocols.SetUnencryptedHTTP2(true)
		socket := Socket{Dial: func(context.Context) (net.Conn, error) { return near, nil }}
		conn, err := DialClientConn(t.Context(), settings, Target{}, socket)
		if err != nil {
			t.Fatal(err)
		}
		_ = far.Close()
		synctest.Wait()

		if n := conn.Capacity(); n != 0 {
			t.Errorf("the capacity is %d, want 0", n)
		}
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://payments/", nil)
		if _, err := conn.RoundTrip(request); !errors.Is(err, ErrStale) {
			t.Errorf("got %v, want %v", err, ErrStale)
		}
	})
}
