package process

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registrar/process/systemd"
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

// ReadinessReporter reports the readiness of the application to the supervisor of muster run: to
// systemd with messages, and to others as an [http.Handler]. It is safe for concurrent use.
type ReadinessReporter struct {
	Notify func(message string) // delivers a message of the protocol sd_notify(3); nil without systemd
	Log    func(line string)    // gets each change of a hold

	mu            sync.Mutex
	isStarted     bool
	isPortClosed  bool
	isStopping    bool
	lastStatus    string // the last status that was sent to systemd
	lastHold      string // the last description of a hold that was logged; "" if there was no hold
	stopExtending func() // nil unless the start timeout is being extended
}

// ServeHTTP responds with 200 once the start is complete, as long as the application's port is open
// and no stop has begun. Otherwise it responds with 503. It gives no reason, because anybody may
// ask.
func (r *ReadinessReporter) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	r.mu.Lock()
	isReady := r.isStarted && !r.isPortClosed && !r.isStopping
	r.mu.Unlock()
	if !isReady {
		http.Error(w, "not ready; see the 'muster run' log for details", http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ready")
}

// reportWaiting reports why the start is not complete.
func (r *ReadinessReporter) reportWaiting(reason error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isStarted || r.isStopping {
		return
	}
	held, isHeld := errors.AsType[*client.HoldError](reason)
	r.setExtending(isHeld && held.Pending)
	if !isHeld {
		r.setStatus("not ready: " + reason.Error())
		return
	}

	text := fmt.Sprintf("%s; %s", held, adviceFor(held))
	if text != r.lastHold {
		r.lastHold = text
		r.Log("not ready: " + text)
	}
	if hasProgress := held.Duration > 0; hasProgress {
		elapsed := registry.Duration(held.Elapsed.Round(time.Second))
		r.setStatus(fmt.Sprintf("not ready (rollout progress %s of %s): %s",
			elapsed, registry.Duration(held.Duration), text))
	} else {
		r.setStatus("not ready: " + text)
	}
}

// setExtending starts or stops extending systemd's start timeout. The caller must hold r.mu.
func (r *ReadinessReporter) setExtending(isWanted bool) {
	switch {
	case isWanted && r.stopExtending == nil && r.Notify != nil:
		r.stopExtending = concurrent.Start(context.Background(), func(ctx context.Context) {
			for concurrent.Sleep(ctx, extensionInterval) {
				r.Notify(systemd.ExtendTimeout(startExtension))
			}
		})
	case !isWanted && r.stopExtending != nil:
		r.stopExtending()
		r.stopExtending = nil
	}
}

// adviceFor names the command that helps with a hold.
func adviceFor(held *client.HoldError) string {
	if registry.ValidateVersion(held.Version) != nil {
		return "set the metadata key 'version' to the version of the application"
	}
	if held.State == registry.RolloutRunning {
		return fmt.Sprintf("follow the rollout with '%s'",
			escape.Command("muster rollout status %s %s", held.Service, held.Version))
	}
	return fmt.Sprintf("roll back to a previously accepted version, or retry this version with '%s'",
		escape.Command("muster rollout retry %s %s", held.Service, held.Version))
}

// setStatus sets the text of 'systemctl status'. The caller must hold r.mu.
func (r *ReadinessReporter) setStatus(status string) {
	if status != r.lastStatus && r.Notify != nil {
		r.lastStatus = status
		r.Notify(systemd.Status(status))
	}
}

// reportStarted completes the start. Later calls do nothing.
func (r *ReadinessReporter) reportStarted() {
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
	if r.Notify != nil {
		r.Notify(systemd.Ready)
	}
}

// HasStarted reports whether the start is complete.
func (r *ReadinessReporter) HasStarted() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isStarted
}

// wasHeld reports whether a rollout has held the application at any time.
func (r *ReadinessReporter) wasHeld() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lastHold != ""
}

func (r *ReadinessReporter) setPortClosed(isClosed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isPortClosed = isClosed
}

func (r *ReadinessReporter) reportStopping() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isStopping = true
	r.setExtending(false)
}

// reportRunning undoes [ReadinessReporter.reportStopping].
func (r *ReadinessReporter) reportRunning() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isStopping = false
}
