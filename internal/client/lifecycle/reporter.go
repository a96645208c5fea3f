package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/client/held"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/sdnotify"
	"github.com/musterhq/muster/registry"
)

const (
	// startExtension is how far ahead systemd's start timeout is kept while a hold can still end by
	// itself. It must outlast the pauses of a busy machine, but a longer one would delay the
	// failure of a bad start.
	startExtension = 20 * time.Second

	// extensionInterval is how often the timeout is extended. It is this short because of
	// 'systemctl daemon-reload': a reload makes systemd forget all extensions, and the start then
	// fails at once if its original timeout has passed. But systemd reads queued messages before it
	// runs its timers, so the start survives if an extension arrives during the reload.
	extensionInterval = 20 * time.Millisecond
)

// Reporter reports the readiness of an application to its supervisor: to systemd with messages, and to
// others through a [Probe]. It is safe for concurrent use.
type Reporter struct {
	Notify    func(message string) // delivers a message of the protocol sd_notify(3); nil without systemd
	Log       func(line string)    // gets each change of a hold
	OnStarted func()               // is called when the start is complete; may be nil

	mu            sync.Mutex
	isStarted     bool
	isUnhealthy   bool
	isStopping    bool
	lastStatus    string // the last status that was sent to systemd
	lastHold      string // the last description of a hold that was logged; "" if there was no hold
	stopExtending func() // nil unless the start timeout is being extended
}

// IsReady reports whether the start is complete, the application is not unhealthy, and no stop has
// begun.
func (r *Reporter) IsReady() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isStarted && !r.isUnhealthy && !r.isStopping
}

// Probe is a handler that responds with 200 if the function returns true, and otherwise with 503. It
// gives no reason, because anybody may ask.
type Probe func() (isReady bool)

func (isReady Probe) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	if !isReady() {
		http.Error(w, "not ready; see the log for details", http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ready")
}

// reportWaiting reports why the start is not complete.
func (r *Reporter) reportWaiting(reason error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isStarted || r.isStopping {
		return
	}
	hold, isHeld := errors.AsType[held.Error](reason)
	r.setExtending(isHeld && hold.Pending)
	if !isHeld {
		r.setStatus("not ready: " + reason.Error())
		return
	}

	text := fmt.Sprintf("%s; %s", hold, adviceFor(hold))
	if text != r.lastHold {
		r.lastHold = text
		r.Log("not ready: " + text)
	}
	if hasProgress := hold.Duration > 0; hasProgress {
		elapsed := registry.Duration(hold.Elapsed.Round(time.Second))
		r.setStatus(fmt.Sprintf("not ready (rollout progress %s of %s): %s",
			elapsed, registry.Duration(hold.Duration), text))
	} else {
		r.setStatus("not ready: " + text)
	}
}

// setExtending starts or stops extending systemd's start timeout. The caller must hold r.mu.
func (r *Reporter) setExtending(isWanted bool) {
	switch {
	case isWanted && r.stopExtending == nil && r.Notify != nil:
		r.stopExtending = concurrent.Start(context.Background(), func(ctx context.Context) {
			for concurrent.Sleep(ctx, extensionInterval) {
				r.Notify(sdnotify.ExtendTimeout(startExtension))
			}
		})
	case !isWanted && r.stopExtending != nil:
		r.stopExtending()
		r.stopExtending = nil
	}
}

// adviceFor names the command that helps with a hold.
func adviceFor(hold held.Error) string {
	if registry.ValidateVersion(hold.Version) != nil {
		return "set the metadata key 'version' to the version of the application"
	}
	if hold.State == registry.RolloutRunning {
		return fmt.Sprintf("follow the rollout with '%s'",
			escape.Command("muster rollout status %s %s", hold.Service, hold.Version))
	}
	return fmt.Sprintf("roll back to a previously accepted version, or retry this version with '%s'",
		escape.Command("muster rollout retry %s %s", hold.Service, hold.Version))
}

// setStatus sets the text of 'systemctl status'. The caller must hold r.mu.
func (r *Reporter) setStatus(status string) {
	if status != r.lastStatus && r.Notify != nil {
		r.lastStatus = status
		r.Notify(sdnotify.Status(status))
	}
}

// ReportStarted completes the start. Later calls do nothing.
func (r *Reporter) ReportStarted() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isStarted {
		return
	}
	r.isStarted = true
	r.setExtending(false)
	if r.lastHold != "" {
		r.Log("instance is ready and is no longer waiting for the rollout")
	}
	if r.OnStarted != nil {
		r.OnStarted()
	}
	if r.Notify != nil {
		r.Notify(sdnotify.Ready)
	}
}

// HasStarted reports whether the start is complete.
func (r *Reporter) HasStarted() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isStarted
}

// wasHeld reports whether a rollout has held the application at any time.
func (r *Reporter) wasHeld() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lastHold != ""
}

// SetUnhealthy records whether the application itself is known to be unable to serve.
func (r *Reporter) SetUnhealthy(isUnhealthy bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isStarted && isUnhealthy != r.isUnhealthy {
		status := "ready"
		if isUnhealthy {
			status = "not ready: the application is unhealthy"
		}
		r.setStatus(status)
	}
	r.isUnhealthy = isUnhealthy
}

// ReportStopping records that a stop has begun.
func (r *Reporter) ReportStopping() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isStopping = true
	r.setExtending(false)
}

// ReportRunning undoes [Reporter.ReportStopping].
func (r *Reporter) ReportRunning() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isStopping = false
}
