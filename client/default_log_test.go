package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	stdlog "log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// captureDefaultLog replaces the default logger until the test ends. The test must not be parallel.
func captureDefaultLog(t *testing.T) *testutil.LogBuffer {
	var log testutil.LogBuffer
	previous, output, flags := slog.Default(), stdlog.Writer(), stdlog.Flags()
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	t.Cleanup(func() {
		slog.SetDefault(previous)
		stdlog.SetOutput(output) // SetDefault has also redirected package log.
		stdlog.SetFlags(flags)
	})
	return &log
}

func TestOutageIsLoggedByDefaultWithoutFlooding(t *testing.T) {
	log := captureDefaultLog(t)
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		n := startNode(t, cluster)
		cluster.log.SetLeader(n.member) // so that its responses name a leader
		c := newClient(t, func(c *Config) { c.Logger = nil }, n)
		for i := range 20 {
			mustRegister(t, c, payments(fmt.Sprint("p", i)))
		}
		wantLog := func(when string, warnings, recoveries int) {
			t.Helper()
			text := log.String()
			if strings.Count(text, `WARN msg="registry is unavailable"`) != warnings ||
				strings.Count(text, `INFO msg="registry is available again"`) != recoveries ||
				strings.Count(text, "\n") != warnings+recoveries {
				t.Fatalf("%s, want only %d warnings and %d recoveries:\n%s", when, warnings, recoveries, text)
			}
		}
		time.Sleep(time.Minute)
		wantLog("while the cluster works", 0, 0)

		n.intercept(down)
		go func() { _, _ = c.Register(t.Context(), payments("blocked")) }()
		synctest.Wait()
		wantLog("at the first failure", 1, 0)
		time.Sleep(150 * time.Second)
		wantLog("after two and a half minutes", 3, 0)
		n.intercept(nil)
		time.Sleep(time.Minute)
		wantLog("after the outage", 3, 1)

		flap := func() {
			n.intercept(down)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			_, _ = c.DiscoverWith(ctx, "payments")
			n.intercept(nil)
			_, _ = c.DiscoverWith(t.Context(), "payments") // Any response ends the outage.
		}
		flap()
		flap()
		wantLog("after two short outages in a row", 5, 3)
		for start := time.Now(); time.Since(start) < 3*time.Minute; {
			flap()
		}
		wantLog("after three minutes of flapping", 9, 7)
	})
}

func TestFullDiskIsLoggedUntilAWriteSucceeds(t *testing.T) {
	log := captureDefaultLog(t)
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		n := startNode(t, cluster)
		cluster.log.SetLeader(n.member)
		c := newClient(t, func(c *Config) { c.Logger = nil }, n)
		mustRegister(t, c, payments("p1")) // Its heartbeats keep succeeding.
		cluster.refusal.Store(new(fault.ErrDiskFull))
		go func() { _, _ = c.Register(t.Context(), payments("p2")) }()
		time.Sleep(30 * time.Second)
		if text := log.String(); !strings.Contains(text, "disk full") || strings.Count(text, "\n") != 1 {
			t.Errorf("want one warning:\n%s", text)
		}
		cluster.refusal.Store(nil)
		time.Sleep(10 * time.Second)
		if text := log.String(); !strings.Contains(text, "available again") {
			t.Errorf("want the recovery:\n%s", text)
		}
	})
}

func TestCanceledCallIsNoOutage(t *testing.T) {
	log := captureDefaultLog(t)
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, newCluster(t, "C1"))
		n.intercept(delayed(100 * time.Millisecond))
		c := newClient(t, func(c *Config) { c.Logger = nil }, n)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := c.DiscoverWith(ctx, "payments"); err == nil || log.String() != "" {
			t.Errorf("got %v, want an error and no log:\n%s", err, log.String())
		}
	})
}

func TestWrongSettingsAreNamedAsInTheConfig(t *testing.T) {
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.Config.ErrorLog = stdlog.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()

	for address, want := range map[string]string{
		testutil.FreeAddress(t):                     "connection refused",
		secure.URL:                                  "Config.CAFile",
		secure.Listener.Addr().String():             "https:// and specify the cluster's ca.crt with Config.CAFile",
		"https://" + plain.Listener.Addr().String(): "use http://",
	} {
		log := captureDefaultLog(t)
		c, err := New(Config{Addrs: []string{address}})
		if err != nil {
			t.Fatal(err)
		}
		go func() { _, _ = c.Register(t.Context(), payments("p1")) }()
		testutil.Eventually(t, 20*time.Second, func() error {
			if text := log.String(); !strings.Contains(text, want) || strings.Contains(text, " --") {
				return fmt.Errorf("%s: want %q and no flag in the log:\n%s", address, want, text)
			}
			return nil
		})
		_ = c.Close()
	}
}

func TestMissingTokenIsNamedAsInTheConfig(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, "C1")
		cluster.access = &node.Access{}
		_, err := newClient(t, nil, startNode(t, cluster)).Register(t.Context(), payments("p1"))
		if text := fmt.Sprint(err); !strings.Contains(text, "Config.TokenFile") || strings.Contains(text, " --") {
			t.Errorf("got %v, want the name of the field, and no flag", err)
		}
	})
}

func TestDeadlineMatchesDeadlineExceeded(t *testing.T) {
	faults := map[string]func(http.ResponseWriter, *http.Request) bool{
		"down": down, "frozen": unresponsive, "without a leader": refuse,
	}
	for state, handler := range faults {
		for name, call := range everyCall {
			if name == "Watch" {
				continue // It yields ErrUnreachable, and continues.
			}
			withThreeNodes(t, func(t *testing.T, cluster *testCluster, c *Client, r *Registration) {
				for _, n := range cluster.nodes {
					n.intercept(handler)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
				defer cancel()
				err := call(ctx, c, r)
				if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, registry.ErrServiceNotFound) {
					t.Errorf("%s, with all nodes %s: got %v, want %v", name, state, err, context.DeadlineExceeded)
				}
			})
		}
	}
}
