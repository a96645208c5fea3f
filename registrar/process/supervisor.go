package process

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registrar/process/systemd"
	"github.com/musterhq/muster/registry"
)

// startExtension is how far ahead systemd's start timeout is kept while a hold is pending. It must exceed the
// time between two reports of the hold, also on a busy machine. It delays the failure of a bad start.
const startExtension = 20 * time.Second

// Supervisor reports the readiness of the application to the program that has started muster run: to systemd
// with messages, and to others as an [http.Handler]. It is safe for concurrent use.
type Supervisor struct {
	Notify func(message string) // delivers a message of the protocol sd_notify(3)
	Log    func(line string)    // gets each change of a hold

	mu           sync.Mutex
	isStarted    bool
	isPortClosed bool
	isStopping   bool
	status       string // the last one that systemd has got
	hold         string // the last one that was logged
}

// ServeHTTP responds with 200 once the start is complete, as long as the application's port is open and no stop
// has begun. Otherwise it responds with 503. It gives no reason, because anybody may ask.
func (s *Supervisor) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	s.mu.Lock()
	isReady := s.isStarted && !s.isPortClosed && !s.isStopping
	s.mu.Unlock()
	if !isReady {
		http.Error(w, "not ready; see the log of 'muster run'", http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ready")
}

// waiting reports why the start is not complete. During a hold, it must be called every few seconds.
func (s *Supervisor) waiting(reason error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isStarted {
		return
	}
	held, isHeld := errors.AsType[*client.HoldError](reason)
	if !isHeld {
		s.setStatus("not ready: " + reason.Error())
		return
	}

	text := fmt.Sprintf("%s; %s", held, adviceFor(held))
	if text != s.hold {
		s.hold = text
		s.Log("not ready: " + text)
	}
	if held.Duration > 0 {
		elapsed := registry.Duration(held.Elapsed.Round(time.Second))
		s.setStatus(fmt.Sprintf("not ready (%s of %s): %s", elapsed, registry.Duration(held.Duration), text))
	} else {
		s.setStatus("not ready: " + text)
	}
	if held.Pending {
		s.Notify(systemd.ExtendTimeout(startExtension))
	}
}

// adviceFor names the command that helps with a hold.
func adviceFor(held *client.HoldError) string {
	if held.State == registry.RolloutRunning {
		return fmt.Sprintf("'muster rollout status %s %s' follows the rollout", held.Service, held.Version)
	}
	return fmt.Sprintf("go back to an accepted version, or give this one another rollout with "+
		"'muster rollout retry %s %s'", held.Service, held.Version)
}

// setStatus needs s.mu.
func (s *Supervisor) setStatus(status string) {
	if status != s.status {
		s.status = status
		s.Notify(systemd.Status(status))
	}
}

// started completes the start. Later calls do nothing.
func (s *Supervisor) started() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isStarted {
		return
	}
	s.isStarted = true
	if s.hold != "" {
		s.Log("ready: the hold has ended")
	}
	s.Notify(systemd.Ready)
}

func (s *Supervisor) hasStarted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isStarted
}

func (s *Supervisor) setPortClosed(isClosed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isPortClosed = isClosed
}

func (s *Supervisor) stopping() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isStopping = true
}
