package mesh

import (
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/lb"
)

func TestResponsesHaveLoadReport(t *testing.T) {
	for name, h := range map[string]http.HandlerFunc{
		"nothing":     func(http.ResponseWriter, *http.Request) {},
		"WriteHeader": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(204) },
		"Write":       func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ten") },
		"Flush":       func(w http.ResponseWriter, _ *http.Request) { w.(http.Flusher).Flush(); time.Sleep(time.Millisecond) },
		"ReadFrom":    func(w http.ResponseWriter, _ *http.Request) { _, _ = io.Copy(w, strings.NewReader("ten")) },
		"early hints": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(103); w.WriteHeader(200) },
	} {
		t.Run(name, func(t *testing.T) {
			r, err := http.Get(serveHandler(t, h).URL)
			if err != nil {
				t.Fatal(err)
			}
			r.Body.Close()
			http.DefaultClient.CloseIdleConnections()
			l, err := lb.ParseLoad(r.Header.Get(lb.LoadHeader))
			if err != nil || l.InFlight != 1 {
				t.Errorf("%q: %+v, %v, want one request in flight", r.Header.Get(lb.LoadHeader), l, err)
			}
		})
	}
}

// TestGatewayReportsItsOwnLoad: a proxy copies the headers of the backend, but a report is for one hop.
func TestGatewayReportsItsOwnLoad(t *testing.T) {
	backend := newTestService(t)
	backend.serve(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(lb.LoadHeader, "TEXT named_metrics.in_flight=77")
		fmt.Fprint(w, "ten")
	})
	mesh := backend.transport()
	at, _ := backend.registry.Instance("payments", "p1")
	direct := &url.URL{Scheme: "http", Host: net.JoinHostPort(at.Address, strconv.Itoa(at.Port))}
	for name, c := range map[string]struct {
		transport http.RoundTripper
		target    *url.URL
		wrap      func(http.Handler) http.Handler
		want      string
	}{
		"mesh on both sides": {mesh, &url.URL{Scheme: "http", Host: "payments"}, func(h http.Handler) http.Handler { return Handler(h) }, "in_flight=1,"},
		"mesh client":        {mesh, &url.URL{Scheme: "http", Host: "payments"}, func(h http.Handler) http.Handler { return h }, ""},
		"mesh server":        {http.DefaultTransport, direct, func(h http.Handler) http.Handler { return Handler(h) }, "in_flight=1,"},
	} {
		t.Run(name, func(t *testing.T) {
			proxy := &httputil.ReverseProxy{Transport: c.transport, Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(c.target) }}
			w := httptest.NewRecorder()
			c.wrap(proxy).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
			if got := w.Header().Get(lb.LoadHeader); !strings.Contains(got, c.want) || c.want == "" && got != "" || w.Body.String() != "ten" {
				t.Errorf("the report is %q, want %q; body %q", got, c.want, w.Body)
			}
		})
	}
	http.DefaultClient.CloseIdleConnections()
}

// TestStreamsAreNoLoad: the report must not count requests that have responded and only wait for events.
func TestStreamsAreNoLoad(t *testing.T) {
	polling := make(chan struct{}, 20)
	mux := http.NewServeMux()
	mux.HandleFunc("/poll", func(_ http.ResponseWriter, r *http.Request) { polling <- struct{}{}; <-r.Context().Done() })
	mux.HandleFunc("/quick", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/events", func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	mux.HandleFunc("/socket", func(w http.ResponseWriter, _ *http.Request) {
		c, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		fmt.Fprint(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
		_, _ = c.Read(make([]byte, 1))
	})
	server := serveHandler(t, mux)
	client := server.Client()
	for _, path := range []string{"/events", "/socket"} {
		for range 20 {
			r, err := client.Do(newRequest(t, "GET", server.URL+path, nil))
			if err != nil {
				t.Fatal(err)
			}
			defer r.Body.Close()
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var polls sync.WaitGroup
	defer polls.Wait()
	defer cancel()
	for range 20 {
		polls.Go(func() {
			if r, err := client.Do(newRequest(t, "GET", server.URL+"/poll", nil).WithContext(ctx)); err == nil {
				r.Body.Close()
			}
		})
	}
	for range 20 {
		<-polling
	}
	eventually(t, "the idle requests are no load", func() bool {
		r, err := client.Get(server.URL + "/quick")
		checkResponse(t, r, err, 200, "")
		l, err := lb.ParseLoad(r.Header.Get(lb.LoadHeader))
		return err == nil && l.InFlight == 1 && l.Latency < 10*time.Millisecond
	})
}

// serve serves a request that takes some time, and returns the latency that the server reports with the response.
func (l *serverLoad) serve(d time.Duration, failed bool) time.Duration {
	l.begin()
	time.Sleep(d)
	report := l.report()
	l.end(failed)
	return report.Latency
}

func checkReportedLatency(t *testing.T, got, want time.Duration) {
	t.Helper()
	if math.Abs(float64(got-want)) > 0.25*float64(want) {
		t.Errorf("reported latency %v, want about %v", got, want)
	}
}

func TestReportedLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l serverLoad
		for _, step := range []struct {
			wait, latency time.Duration
			requests      int
		}{{0, 10 * time.Millisecond, 1}, {0, 10 * time.Millisecond, 50}, {0, 100 * time.Millisecond, 11}, {time.Hour, 100 * time.Millisecond, 1}} {
			time.Sleep(step.wait)
			var reported time.Duration
			for range step.requests {
				reported = l.serve(step.latency, false)
			}
			checkReportedLatency(t, reported, step.latency)
		}
	})
}

func TestConcurrentRequestsDoNotIncreaseReportedLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l serverLoad
		for i := range 20 {
			for range 7 {
				l.begin()
			}
			reported := l.serve(40*time.Millisecond, false)
			if i > 5 { // Before that, few responses are known.
				checkReportedLatency(t, reported, 40*time.Millisecond)
			}
			for range 7 {
				l.end(false)
			}
		}
	})
}

func TestRunningRequestsIncreaseReportedLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l serverLoad
		for range 50 {
			l.serve(10*time.Millisecond, false)
		}
		for range 4 {
			l.begin()
			defer l.end(false)
		}
		time.Sleep(200 * time.Millisecond)
		if d := l.report().Latency; d < 50*time.Millisecond {
			t.Errorf("reported latency %v while four requests have run for 200ms", d)
		}
	})
}

func TestFailuresDoNotReduceReportedLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l serverLoad
		for range 100 {
			l.serve(40*time.Millisecond, false)
		}
		for range 100 {
			l.serve(time.Microsecond, true)
			l.serve(40*time.Millisecond, false)
		}
		checkReportedLatency(t, l.serve(40*time.Millisecond, false), 40*time.Millisecond)
	})
}
