package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/testutil"
)

func TestRegisterReportAndDeregister(t *testing.T) {
	addr := serveCluster(t)
	for _, test := range []struct{ line, want string }{
		{"register payments --address 10.0.0.7 --port 8080 --id payments-1",
			"registered payments payments-1 at 10.0.0.7:8080: healthy (index 1)"},
		{"register payments --address ::1 --port 80 --ttl 15s --check-tcp",
			"registered payments ::1:80 at [::1]:80: unknown (index 2)"},
		{"health payments ::1:80 healthy --check tcp", "payments ::1:80 is now healthy (index 3)"},
		{"health payments payments-1 unhealthy --output memory", "payments payments-1 is now unhealthy (index 4)"},
		{"maintenance payments ::1:80 on --reason deploy", "payments ::1:80 is now healthy,maintenance (index 5)"},
		{"maintenance payments ::1:80 off", "payments ::1:80 is now healthy (index 6)"},
		{"register payments --address 10.0.0.8 --port 1 --id payments-1",
			"updated payments payments-1 at 10.0.0.8:1: healthy (index 7)"},
		{"deregister payments ::1:80", "deregistered payments ::1:80 (index 8)"},
		{"deregister payments payments-1 -o json", "{\n  \"index\": 9\n}"},
	} {
		run(t, addr, test.line).want(exitOK, test.want+"\n")
	}
}

// Slow: the drain must time out, and a shorter one could also miss the working watcher on a busy machine.
func TestDeregisterWithDrain(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	run(t, addr, "register payments --address 10.0.0.7 --port 80 --id p1").wantSuccess()
	run(t, addr, "register orders --address 10.0.0.7 --port 80 --id p1").wantSuccess()
	watchers := testutil.NewWatchers(t)
	watch := func(service, name string) *testutil.Watcher {
		w := watchers.Start(addr, service, name, 0)
		eventually(t, func() error {
			if w.Acknowledged() == 0 {
				return fmt.Errorf("%s has acknowledged nothing", name)
			}
			return nil
		})
		return w
	}
	watch("orders", "shop")
	watch("payments", "billing")
	watch("payments", "gateway").Freeze()
	watch("payments", "reports").Freeze()
	run(t, addr, "deregister payments p1 --drain 5s").want(exitOK, `
deregistered payments p1 (index 3)
acknowledged by 1 of 3 watchers; not acknowledged by:
  gateway
  reports
`)
	run(t, addr, "deregister orders p1 --drain 5s -o json").want(exitOK, `
{
  "index": 4,
  "confirmed": 1,
  "unconfirmed": []
}
`)
}

// registerAndKeep runs until it is interrupted.
const registerAndKeep = "register payments --address 10.0.0.7 --port 8080 --id p1 --ttl 1s --keep"

func TestKeepRegistersAgainAndDeregistersOnExit(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	c := start(t, addr, registerAndKeep)
	c.stdout.waitFor(t, "registered payments p1")

	run(t, addr, "deregister payments p1").wantSuccess()
	waitForInstance(t, addr, "payments", "p1", true)

	run(t, addr, "register payments --address 10.0.0.8 --port 1 --id p1").wantSuccess()
	eventually(t, func() error {
		if i := findInstance(t, addr, "payments", "p1"); i == nil || i.Port != 8080 {
			return fmt.Errorf("the instance is %+v", i)
		}
		return nil
	})

	c.stderr.waitFor(t, client.ErrNotRegistered.Error())
	c.stderr.waitFor(t, client.ErrOverwritten.Error())
	c.stop(exitOK)
	c.stderr.waitFor(t, "deregistered payments p1")
	waitForInstance(t, addr, "payments", "p1", false)
}

// newProxy returns the URL of a server that proxies requests to a node, unless intercept returns true.
func newProxy(t *testing.T, node string, intercept func(w nethttp.ResponseWriter, r *nethttp.Request) bool) string {
	t.Helper()
	target, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	return serveHandler(t, func(w nethttp.ResponseWriter, r *nethttp.Request) {
		if !intercept(w, r) {
			proxy.ServeHTTP(w, r)
		}
	})
}

func TestKeepReportsFailureOnce(t *testing.T) {
	t.Parallel()
	var failing atomic.Bool
	addr := newProxy(t, serveCluster(t), func(w nethttp.ResponseWriter, r *nethttp.Request) bool {
		if !failing.Load() || r.URL.Path != api.PathHeartbeats {
			return false
		}
		w.WriteHeader(nethttp.StatusServiceUnavailable)
		_, _ = io.WriteString(w, `{"code": "no_leader", "status": 503, "title": "No leader"}`)
		return true
	})
	c := start(t, addr, registerAndKeep)
	c.stdout.waitFor(t, "registered")
	failing.Store(true)
	c.stderr.waitFor(t, "retrying")
	time.Sleep(500 * time.Millisecond) // several tries
	failing.Store(false)
	c.stderr.waitFor(t, "heartbeats have resumed")
	c.stop(exitOK)
	if n := strings.Count(c.stderr.String(), "retrying"); n != 1 {
		t.Errorf("the failure was reported %d times: %s", n, c.stderr.String())
	}
}

// newSlowProxy returns a proxy that delays registrations, and passes them on even if the client has disconnected. It
// sets delayed at the first registration.
func newSlowProxy(t *testing.T, node string) (addr string, delayed *atomic.Bool) {
	t.Helper()
	delayed = new(atomic.Bool)
	return newProxy(t, node, func(_ nethttp.ResponseWriter, r *nethttp.Request) bool {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return true
		}
		if r.Method == nethttp.MethodPut || r.Method == nethttp.MethodPost {
			delayed.Store(true)
			time.Sleep(300 * time.Millisecond)
		}
		// The context must be cancelable. Otherwise the proxy cancels the request when the client disconnects.
		ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
		t.Cleanup(cancel)
		*r = *r.WithContext(ctx)
		r.Body = io.NopCloser(bytes.NewReader(body))
		return false
	}), delayed
}

func TestKeepDeregistersAfterInterruptedRegistration(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	slow, delayed := newSlowProxy(t, addr)
	c := start(t, slow, registerAndKeep)
	testutil.Eventually(t, time.Minute, func() error {
		if !delayed.Load() {
			return errors.New("the proxy has got no registration, want one")
		}
		return nil
	})
	c.interrupt()
	<-c.status
	time.Sleep(500 * time.Millisecond) // A late registration would arrive in this time.
	if i := findInstance(t, addr, "payments", "p1"); i != nil {
		t.Errorf("still registered: %+v", i)
	}
}

func TestKeepExitsWhenANewerProcessRegisters(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	old := start(t, addr, "register web --id w1 --address 127.0.0.1 --port 80 --ttl 1s --keep")
	old.stdout.waitFor(t, "registered")
	next := start(t, addr, "register web --id w1 --address 127.0.0.1 --port 81 --ttl 1s --keep")
	old.wantStatus(exitConflict)
	old.stderr.waitFor(t, "newer process")
	next.stdout.waitFor(t, "updated")
	if i := findInstance(t, addr, "web", "w1"); i == nil || i.Port != 81 {
		t.Errorf("registered: %+v, want the port 81", i)
	}
	next.stop(exitOK)
}

func TestRegisterFindsItsAddress(t *testing.T) {
	addr := serveInstances(t)
	run(t, addr, "register web --port 80").wantSuccess()
	waitForInstance(t, addr, "web", "127.0.0.1:80", true)
	kept := start(t, addr, "register web --port 81 --ttl 5s --keep")
	kept.stdout.waitFor(t, "at 127.0.0.1:81")
	kept.stop(exitOK)
	run(t, "127.0.0.1:1", "register web --port 80").wantError(exitUnreachable, "--address")
	run(t, listen(t).Addr().String(), "register web --port 80"+timeoutAfterConnecting).wantError(exitTimeout)
}
