package lifecycle

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/client/held"
	"github.com/musterhq/muster/internal/sdnotify"
	"github.com/musterhq/muster/registry"
)

func TestStartTimeoutIsExtendedOnlyWhileAHoldIsPending(t *testing.T) {
	for _, c := range []struct {
		reason     error
		status     string
		isExtended bool
	}{
		{errors.New("a check\nREADY=1"), "STATUS=not ready: a check; READY=1", false},
		{canaryAfter(time.Minute), "STATUS=not ready (rollout progress 1m of 4m): shop 2 is the canary", true},
		{rejected(false), "'muster rollout retry shop 2'", false},
		{rejected(true), "shop 2 was rejected", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			messages := make(chan string, 1000)
			r := &Reporter{Notify: func(m string) { messages <- m }, Log: func(string) {}}
			r.reportWaiting(c.reason)
			if status := <-messages; !strings.Contains(status, c.status) {
				t.Errorf("%v: got %q, want %q in it", c.reason, status, c.status)
			}
			time.Sleep(time.Second)
			r.reportWaiting(rejected(false))
			isExtended := len(messages) > 1 && <-messages == sdnotify.ExtendTimeout(startExtension)
			if isExtended != c.isExtended {
				t.Errorf("%v: the start timeout is extended: %t, want %t", c.reason, isExtended, c.isExtended)
			}

			sent := len(messages)
			time.Sleep(time.Second)
			if len(messages) > sent {
				t.Errorf("%v: the extensions continue after the rejection", c.reason)
			}
		})
	}
}

func canaryAfter(elapsed time.Duration) error {
	return held.Error{
		Service: "shop", Version: "2", State: registry.RolloutRunning,
		Pending: true, Elapsed: elapsed, Duration: 4 * time.Minute,
	}
}

func rejected(isPending bool) error {
	return held.Error{Service: "shop", Version: "2", State: registry.RolloutRolledBack, Pending: isPending}
}

func TestEachChangeOfAHoldIsLoggedOnce(t *testing.T) {
	var lines []string
	r := &Reporter{Log: func(line string) { lines = append(lines, line) }}
	reasons := []error{canaryAfter(time.Second), canaryAfter(time.Minute), rejected(false), rejected(false)}
	for _, reason := range reasons {
		r.reportWaiting(reason)
	}
	r.ReportStarted()
	r.reportWaiting(rejected(false))
	if len(lines) != 3 {
		t.Errorf("got %q, want one line each for the canary, the rejection and the end of the hold", lines)
	}
}

func TestReadinessProbe(t *testing.T) {
	r := &Reporter{Log: func(string) {}}
	for _, step := range []struct {
		name   string
		do     func()
		status int
	}{
		{"held", func() { r.reportWaiting(canaryAfter(0)) }, http.StatusServiceUnavailable},
		{"started", r.ReportStarted, http.StatusOK},
		{"unhealthy", func() { r.SetUnhealthy(true) }, http.StatusServiceUnavailable},
		{"healthy again", func() { r.SetUnhealthy(false) }, http.StatusOK},
		{"stopping", r.ReportStopping, http.StatusServiceUnavailable},
	} {
		step.do()
		response := httptest.NewRecorder()
		Probe(r.IsReady).ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/", nil))
		if response.Code != step.status {
			t.Errorf("%s: got %d, want %d", step.name, response.Code, step.status)
		}
	}
}

func TestSystemdStatusFollowsTheHealthAfterTheStart(t *testing.T) {
	var messages []string
	r := &Reporter{Notify: func(m string) { messages = append(messages, m) }}
	r.ReportStarted()
	for _, isUnhealthy := range []bool{false, true, true, false} {
		r.SetUnhealthy(isUnhealthy)
	}
	if len(messages) != 3 || !strings.Contains(messages[1], "unhealthy") || messages[2] != "STATUS=ready" {
		t.Errorf("got %q, want the start and one status for each change", messages)
	}
}
