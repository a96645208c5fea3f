package mesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/musterhq/muster/registry"
)

// waitForNoPools waits until the pools of all removed instances are gone.
func waitForNoPools(t testing.TB, tr *Transport) {
	t.Helper()
	eventually(t, "there are no pools", func() bool {
		tr.pools.mu.RLock()
		defer tr.pools.mu.RUnlock()
		return len(tr.pools.pools) == 0
	})
}

func TestRunningCallSurvivesRemoval(t *testing.T) {
	s := newTestService(t)
	more := make(chan struct{})
	s.serve(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "begin ")
		w.(http.Flusher).Flush()
		<-more
		fmt.Fprint(w, "end")
	})
	tr := s.transport()
	r, err := (&http.Client{Transport: tr}).Get("http://payments/")
	if err != nil {
		t.Fatal(err)
	}
	s.deregister("p1")
	waitForNoPools(t, tr)
	close(more)
	checkResponse(t, r, nil, 200, "begin end")
}

func TestRemovedInstanceHasNoPool(t *testing.T) {
	p := newPools(defaultBase())
	one := registry.Instance{Service: "payments", Address: "10.0.0.1", Port: 1, Status: registry.Healthy}
	two := one
	two.Address = "10.0.0.2"
	p.update("payments", []registry.Instance{one}, true)
	if p.acquire(endpointOf(&two)) != nil {
		t.Error("an unknown instance has a pool")
	}
	if p.acquire(endpointOf(&one)) == nil {
		t.Error("a known instance has no pool")
	}
	p.update("payments", nil, false)
	if p.acquire(endpointOf(&two)) == nil {
		t.Error("an instance was refused after the end of the watch")
	}
}

// TestLastCallClosesConnections that net/http does not consider idle: HTTP/2 connections whose last request was just
// canceled, and connections that are still being dialed.
func TestLastCallClosesConnections(t *testing.T) {
	peers := make(chan net.Conn, 2)
	pools := newPools(&http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		peers <- far
		return near, nil
	}})
	p := pools.acquire(endpoint{"payments", "10.0.0.1", 80})
	dial := func() (net.Conn, error) { return p.transport.DialContext(t.Context(), "tcp", "") }
	if _, err := dial(); err != nil {
		t.Fatal(err)
	}
	closed, err := dial()
	if err != nil {
		t.Fatal(err)
	}
	_ = closed.Close()
	idle := pools.update("payments", nil, false)
	if n := len(p.conns.conns); n != 1 || len(idle) != 1 {
		t.Errorf("%d connections and %d pools wait for the running call, want 1", n, len(idle))
	}
	p.responded()
	<-idle[0]
	p.release()
	if _, err := (<-peers).Read(make([]byte, 1)); err == nil {
		t.Error("the connection was not closed")
	}
	if _, err := dial(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("dial after the end of the last call: %v", err)
	}
}

// TestLastResponseClosesConnection: the HTTP/2 connection was not idle when the instance was removed.
func TestLastResponseClosesConnection(t *testing.T) {
	s := newTestService(t)
	more := make(chan struct{})
	id, states := s.serveHTTP2(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-more
	}), nil)
	tr := s.transport(WithBase(&http.Transport{TLSClientConfig: insecureTLS()}))
	r, err := (&http.Client{Transport: tr}).Get("https://payments/")
	if err != nil {
		t.Fatal(err)
	}
	s.deregister(id)
	waitForNoPools(t, tr)
	close(more)
	checkResponse(t, r, nil, 200, "")
	waitForState(t, states, http.StateClosed)
}

func waitForState(t *testing.T, states <-chan http.ConnState, want http.ConnState) {
	t.Helper()
	timeout := time.After(5 * time.Second)
	for {
		select {
		case state := <-states:
			if state == want {
				return
			}
		case <-timeout:
			t.Fatalf("no connection is %v", want)
		}
	}
}

// TestDeregisteredServerCanShutDown: a connection is accepted before the server shuts down, but its handshake ends later,
// and its call was canceled. The server of net/http does not consider this HTTP/2 connection idle. So the client has to
// close it.
func TestDeregisteredServerCanShutDown(t *testing.T) {
	s := newTestService(t)
	var server *http.Server
	shuttingDown := make(chan struct{})
	id, states := s.serveHTTP2(http.NotFoundHandler(), func(config *http.Server) {
		server = config
		server.RegisterOnShutdown(func() { close(shuttingDown) })
	})
	dialed := make(chan struct{})
	tr := s.transport(WithBase(&http.Transport{
		TLSClientConfig: insecureTLS(),
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(context.WithoutCancel(ctx), network, address)
			<-dialed
			return c, err
		},
	}))
	ctx, cancel := context.WithCancel(t.Context())
	failed := make(chan error)
	go func() {
		r, err := tr.RoundTrip(newRequest(t, "GET", "https://payments/", nil).WithContext(ctx))
		if err == nil {
			r.Body.Close()
		}
		failed <- err
	}()
	waitForState(t, states, http.StateNew)
	cancel()
	if err := <-failed; !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want Canceled", err)
	}
	done := make(chan error)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		done <- server.Shutdown(ctx)
	}()
	<-shuttingDown
	close(dialed)
	waitForState(t, states, http.StateIdle)
	s.deregister(id)
	if err := <-done; err != nil {
		t.Errorf("the server waits for an unused connection: %v", err)
	}
}
