package client

import (
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

func TestOnlyAnOutageCompletesAStartWithoutARegistration(t *testing.T) {
	for name, test := range map[string]struct {
		respond    func(http.ResponseWriter)
		readsWork  bool
		wantsReady bool
	}{
		"a full registry":     {func(w http.ResponseWriter) { problem(w, api.CodeOverloaded) }, true, false},
		"a full disk":         {func(w http.ResponseWriter) { problem(w, api.CodeDiskFull) }, true, false},
		"a quota":             {func(w http.ResponseWriter) { problem(w, api.CodeRateLimited) }, false, false},
		"a closed connection": {func(http.ResponseWriter) { panic(http.ErrAbortHandler) }, true, false},
		"no connection works": {func(http.ResponseWriter) { panic(http.ErrAbortHandler) }, false, true},
		"a balancer's 502":    {func(w http.ResponseWriter) { w.WriteHeader(http.StatusBadGateway) }, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			runHoldTest(t, func(h *holdTest) {
				h.version = "1"
				h.node.intercept(func(w http.ResponseWriter, r *http.Request) bool {
					if r.Method == http.MethodGet && test.readsWork {
						return false
					}
					test.respond(w)
					return true
				})
				h.start()
				if !test.wantsReady {
					_ = h.wantWaiting(time.Minute)
					h.node.intercept(nil)
				}
				h.wantReady(10 * time.Second)
			})
		})
	}
}

// restartInOutage replaces the process of the instance while no node responds.
func (h *holdTest) restartInOutage(version string) {
	h.node.intercept(refuse)
	ctx := limited(h.T)
	_ = h.registration.Close(ctx)
	h.version, h.result = version, make(chan error, 1)
	h.start()
}

func TestHoldOutlastsARestartInAnOutage(t *testing.T) {
	for name, test := range map[string]struct {
		before  func(*holdTest)
		version string
		want    registry.RolloutState // "" for ready
	}{
		"a canary":           {func(*holdTest) {}, "2", registry.RolloutRunning},
		"a rejected version": {func(h *holdTest) { h.change(api.RolloutAbort) }, "2", registry.RolloutRolledBack},
		"another version":    {func(h *holdTest) { h.change(api.RolloutAbort) }, "1", ""},
		"after a promotion":  {func(h *holdTest) { h.change(api.RolloutPromote) }, "2", ""},
		"after the last resort": {func(h *holdTest) {
			h.change(api.RolloutAbort)
			h.cluster.remove("payments", "old")
		}, "2", ""},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "cache")
			runHoldTest(t, func(h *holdTest) {
				h.config = func(c *Config) { c.CacheFile = file }
				h.start()
				h.wantHeld(time.Second, registry.RolloutRunning, true)
				test.before(h)
				time.Sleep(40 * time.Second)
				h.restartInOutage(test.version)
				if test.want != "" {
					h.wantHeld(time.Minute, test.want, test.want == registry.RolloutRunning)
					h.node.intercept(nil)
					h.change(api.RolloutPromote)
				}
				h.wantReady(15 * time.Second)
			})
			if records, _ := os.ReadDir(file + ".held"); (len(records) > 0) != (test.version == "1") {
				t.Errorf("%d records are left, want only that of a version that is still held", len(records))
			}
		})
	}
}

func TestNodeWithoutALeaderHoldsARejectedVersion(t *testing.T) {
	for _, hasBaseline := range []bool{true, false} {
		runHoldTest(t, func(h *holdTest) {
			h.cluster.write(operation.Register{Instance: instanceWithVersion("new", "2")})
			h.change(api.RolloutAbort)
			if !hasBaseline {
				h.cluster.remove("payments", "old")
			}
			h.cluster.log.SetLeader(nil)
			h.start()
			if hasBaseline {
				h.wantHeld(time.Minute, registry.RolloutRolledBack, false)
			} else {
				h.wantReady(15 * time.Second)
			}
		})
	}
}

func TestInvalidVersionIsHeldLikeARejectedOne(t *testing.T) {
	for _, version := range []string{"", strings.Repeat("x", 129)} {
		runHoldTest(t, func(h *holdTest) {
			h.version = version
			h.start()
			h.wantHeld(time.Minute, registry.RolloutRolledBack, false)
			if reason := h.wantWaiting(0).Error(); !strings.Contains(reason, "rolled out: version: ") {
				t.Errorf("the reason is %q, want that it names the rule", reason)
			}
			h.cluster.remove("payments", "old")
			h.wantHeld(25*time.Second, registry.RolloutRolledBack, true)
			h.wantReady(10 * time.Second)
		})
		runHoldTest(t, func(h *holdTest) {
			h.version = version
			h.setDuration(0)
			h.start()
			h.wantReady(time.Second)
		})
	}
}

func TestMissingVersionIsReadyWithAWarning(t *testing.T) {
	for _, othersHaveOne := range []bool{true, false} {
		runHoldTest(t, func(h *holdTest) {
			if !othersHaveOne {
				h.cluster.remove("payments", "old")
			}
			var log strings.Builder
			c := newClient(h.T, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) }, h.node)
			defer c.Close()
			r, err := c.Register(h.Context(), registry.Instance{Service: "payments", Address: "127.0.0.1", Port: 81})
			if err == nil {
				err = r.AwaitReady(h.Context(), nil)
			}
			if err != nil || strings.Contains(log.String(), "has no version") != othersHaveOne {
				t.Errorf("got the error %v and the log %q", err, &log)
			}
		})
	}
}

// Otherwise systemd would extend the start for as long as the users keep calling.
func TestCanaryWithoutAStickyUserIsNotPending(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.setDuration(time.Minute)
		h.start()
		caller := newClient(h.T, nil, h.node)
		for range 30 {
			countTry(caller, h.cluster.state().Policy("payments"), true)
			time.Sleep(3 * time.Second)
		}
		h.wantHeld(0, registry.RolloutRunning, false)
		if reason := h.wantWaiting(0).Error(); !strings.Contains(reason, "muster rollout promote payments 2") {
			t.Errorf("the reason is %q, want that it names the command", reason)
		}
	})
}
