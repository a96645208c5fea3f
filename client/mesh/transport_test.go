package mesh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestCallsUseAllInstancesAndKeepTheServiceName(t *testing.T) {
	s := newTestService(t)
	var calls [2]counter
	hosts := make(chan string, 10)
	for n := range calls {
		s.serve(func(w http.ResponseWriter, r *http.Request) { hosts <- r.Host; calls[n].respond(200)(w, r) })
	}
	c := s.client()
	for range 6 {
		r, err := c.Get("http://payments/charge?of=1")
		checkResponse(t, r, err, 200, "200 ")
		if u := r.Request.URL.String(); u != "http://payments/charge?of=1" {
			t.Errorf("the URL in the response is %s", u)
		}
		if host := <-hosts; host != "payments" {
			t.Errorf("the Host header is %q, want %q", host, "payments")
		}
	}
	if calls[0].Load() != 3 || calls[1].Load() != 3 {
		t.Errorf("%d and %d calls, want 3 each", calls[0].Load(), calls[1].Load())
	}
}

func TestWithServices(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(200))
	c := s.client(WithServices(func(u *url.URL) (string, bool) { return "payments", u.Host == "payments.mesh:1" }))
	r, err := c.Get("http://payments.mesh:1/")
	checkResponse(t, r, err, 200, "200 ")
}

// TestRedirects to a service, to a host and to an unknown service. Calls to hosts go there directly.
func TestRedirects(t *testing.T) {
	host := httptest.NewServer(new(counter).respond(200))
	t.Cleanup(host.Close)
	for target, ok := range map[string]bool{
		"http://payments/there": true, host.URL: true, "https://elsewhere/": false,
	} {
		s := newTestService(t)
		s.serve(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/here" {
				http.Redirect(w, r, target, http.StatusMovedPermanently)
				return
			}
			fmt.Fprint(w, "200 ")
		})
		r, err := s.client().Get("http://payments/here")
		if ok {
			checkResponse(t, r, err, 200, "200 ")
		} else if !errors.Is(err, registry.ErrServiceNotFound) {
			t.Errorf("redirect to %s: %v, want %v", target, err, registry.ErrServiceNotFound)
		}
	}
}

func TestUnknownServiceClosesTheBody(t *testing.T) {
	body := newStreamBody("")
	if _, err := post(t, newTestService(t).client(), body); !errors.Is(err, registry.ErrServiceNotFound) {
		t.Errorf("got %v, want %v", err, registry.ErrServiceNotFound)
	}
	if !body.closed.Load() {
		t.Error("the body was not closed")
	}
}

func TestInvalidOptions(t *testing.T) {
	for name, opt := range map[string]Option{
		"strategy": WithStrategy("best"),
		"timeout":  WithTryTimeout(-1),
		"no delay": WithHedging(Hedging{}),
		"hedges":   WithHedging(Hedging{After: 1, Max: -1}),
		"max":      WithHedging(Hedging{After: 1, Max: -1}),
	} {
		if _, err := New(lb.Local(registry.New()), opt); !errors.Is(err, ErrInvalid) && !errors.Is(err, lb.ErrInvalid) {
			t.Errorf("%s: %v, want ErrInvalid", name, err)
		}
	}
	defer func() {
		if recover() == nil {
			t.Error("NewTransport did not panic")
		}
	}()
	NewTransport(lb.Local(registry.New()), WithStrategy("best"))
}

func TestCallsFailAfterClose(t *testing.T) {
	s := newTestService(t)
	s.serve(new(counter).respond(200))
	tr := s.transport()
	c := &http.Client{Transport: tr}
	get(t, c, 200, "200 ")
	if err := tr.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Get("http://payments/"); !errors.Is(err, ErrClosed) {
		t.Errorf("got %v, want %v", err, ErrClosed)
	}
}

func TestCallIsInFlightUntilBodyEnds(t *testing.T) {
	for name, end := range map[string]func(*http.Response){
		"read":   func(r *http.Response) { _, _ = io.Copy(io.Discard, r.Body) },
		"closed": func(r *http.Response) { r.Body.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestService(t)
			s.serve(new(counter).respond(200))
			tr := s.transport(WithStrategy("least-connections"))
			r, err := (&http.Client{Transport: tr}).Get("http://payments/")
			if err != nil {
				t.Fatal(err)
			}
			if n := inFlight(tr); n != 1 {
				t.Errorf("%d calls in flight before the end of the body", n)
			}
			end(r)
			checkNothingInFlight(t, tr)
			r.Body.Close()
			r.Body.Close()
			checkNothingInFlight(t, tr)
		})
	}
}

// unresponsiveSource closes a channel when it is asked, and does not respond.
type unresponsiveSource struct {
	lb.Source
	asked chan struct{}
}

func (s unresponsiveSource) Watch(ctx context.Context, _ string) iter.Seq2[registry.Snapshot, error] {
	close(s.asked)
	return func(func(registry.Snapshot, error) bool) { <-ctx.Done() }
}

func TestCancelBeforeInstancesAreKnown(t *testing.T) {
	source := unresponsiveSource{sourcetest.Empty(), make(chan struct{})}
	tr := NewTransport(source)
	defer tr.Close()
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-source.asked; cancel() }()
	body := newStreamBody("")
	r, err := tr.RoundTrip(newRequest(t, "POST", "http://payments/charge", body).WithContext(ctx))
	if err == nil {
		r.Body.Close()
	}
	if !errors.Is(err, context.Canceled) || !body.closed.Load() {
		t.Errorf("%v; body closed: %v, want Canceled and a closed body", err, body.closed.Load())
	}
}

// TestLatencyEndsWithHeaders compares an instance with slow bodies to one with slow headers.
func TestLatencyEndsWithHeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServiceInMemory(t)
		var slowBody, slowHeaders atomic.Int64
		s.serve(func(w http.ResponseWriter, _ *http.Request) {
			slowBody.Add(1)
			w.(http.Flusher).Flush()
			time.Sleep(40 * time.Millisecond)
		})
		s.serve(func(http.ResponseWriter, *http.Request) {
			slowHeaders.Add(1)
			time.Sleep(20 * time.Millisecond)
		})
		c := s.client(WithStrategy("adaptive"))
		for range 20 {
			get(t, c, 200, "")
		}
		if slowBody.Load() < slowHeaders.Load() {
			t.Errorf("%d calls with slow bodies, %d with slow headers, want more with slow bodies", slowBody.Load(),
				slowHeaders.Load())
		}
	})
}

func TestCallsWithTheSameKeyUseOneInstance(t *testing.T) {
	s := newTestService(t)
	var calls [4]counter
	for i := range calls {
		s.serve(calls[i].respond(200))
	}
	c := s.client(WithStrategy("rendezvous"))
	for range 8 {
		r, err := c.Do(newRequest(t, "GET", "http://payments/", nil).WithContext(WithKey(t.Context(), "alice")))
		checkResponse(t, r, err, 200, "200 ")
	}
	for i := range calls {
		if n := calls[i].Load(); n != 0 && n != 8 {
			t.Errorf("an instance got %d of 8 calls", n)
		}
	}
}

// dialLog is a base transport that records the dialed addresses and connects to none.
type dialLog struct{ addresses []string }

var errNoConnection = errors.New("no connection")

func (d *dialLog) base() *http.Transport {
	return &http.Transport{DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
		d.addresses = append(d.addresses, address)
		return nil, errNoConnection
	}}
}

// get calls a URL and returns the dialed address, or the error if none was dialed.
func (d *dialLog) get(t *testing.T, tr *Transport, url string) (address string, err error) {
	t.Helper()
	d.addresses = nil
	body := newStreamBody("")
	r, err := tr.RoundTrip(newRequest(t, "GET", url, body))
	if err == nil {
		r.Body.Close()
		t.Errorf("%s: a response without a connection", url)
	}
	if !body.closed.Load() {
		t.Errorf("%s: the request body was not closed", url)
	}
	if errors.Is(err, errNoConnection) {
		err = nil
	}
	return strings.Join(d.addresses, " "), err
}

func TestWhereHostsGo(t *testing.T) {
	const instance, notFound = "10.0.0.7:9000", ""
	reg := registry.New()
	for _, service := range []string{"payments", "payments.eu"} {
		if _, err := reg.Register(registry.Instance{
			Service: service, ID: "p1", Address: "10.0.0.7", Port: 9000, Tags: []string{"V1.2"},
		}); err != nil {
			t.Fatal(err)
		}
	}
	var dialed dialLog
	tr := NewTransport(lb.Local(reg), WithBase(dialed.base()), WithRetries(0))
	defer tr.Close()
	for url, want := range map[string]string{
		"http://payments/":                           instance,
		"http://payments:8080/":                      instance,
		"https://payments:8443/":                     instance,
		"http://payments.service.muster/":            instance,
		"http://v1.2.payments.Service.Muster.:8080/": instance,
		"http://payments.eu.service.muster/":         notFound,
		"http://unknown.service.muster/":             notFound,
		"http://service.muster/":                     "service.muster:80",
		"http://payments.eu/":                        "payments.eu:80",
		"http://unknown/":                            notFound,
		"http://unknown:8080/":                       notFound,
		"http://Payments/":                           "10.0.0.7:9000",
		"https://api.example.com/":                   "api.example.com:443",
		"http://API.example.com:8080/":               "API.example.com:8080",
		"http://10.1.2.3.example/":                   "10.1.2.3.example:80",
		"http://payments./":                          "payments.:80",
		"http://payments.eu.:8080/":                  "payments.eu.:8080",
		"http://127.0.0.1/":                          "127.0.0.1:80",
		"http://127.0.0.1:8080/":                     "127.0.0.1:8080",
		"http://[::1]:8080/":                         "[::1]:8080",
		"http://localhost/":                          "localhost:80",
		"http://LocalHost:8080/":                     "LocalHost:8080",
		"http://app.localhost:8080/":                 "app.localhost:8080",
		"http://b%C3%BCcher/":                        "xn--bcher-kva:80",
		"http://b%C3%BCcher.example:8/":              "xn--bcher-kva.example:8",
	} {
		address, err := dialed.get(t, tr, url)
		if address != want || errors.Is(err, registry.ErrServiceNotFound) != (want == notFound) {
			t.Errorf("%s went to %q: %v; want %q", url, address, err, want)
		}
	}
}

// TestOtherHostsDoNotNeedTheSource: it would panic.
func TestOtherHostsDoNotNeedTheSource(t *testing.T) {
	var dialed dialLog
	tr := NewTransport(unresponsiveSource{Source: sourcetest.Empty()}, WithBase(dialed.base()))
	defer tr.Close()
	if address, err := dialed.get(t, tr, "http://api.example.com/"); address != "api.example.com:80" {
		t.Errorf("got %q, %v, want %q", address, err, "api.example.com:80")
	}
}
