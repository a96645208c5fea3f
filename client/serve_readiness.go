package client

import (
	"net"
	"net/http"
	"os"
	"strconv"
	"sync/atomic"

	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/sdnotify"
)

// ReadyHandler returns a handler for a readiness probe. It responds with 200 if [Client.Serve] is
// running, and each such call has become ready, passes its [WithHealth] function, and has not begun
// to stop. Otherwise it responds with 503. An outage of the registry after the start does not affect
// it.
//
// Do not use it for a liveness probe, which would kill a canary that is waiting to be accepted.
func (c *Client) ReadyHandler() http.Handler {
	return lifecycle.Probe(func() (isReady bool) {
		for r := range c.serving.Range {
			if !r.(*lifecycle.Reporter).IsReady() {
				return false
			}
			isReady = true
		}
		return isReady
	})
}

// starting counts the calls of [Client.Serve] that are not ready yet. It covers all clients, because
// systemd knows only processes.
var starting atomic.Int32

// newReporter returns the reporter for the log, the probe and systemd. Call forget when the service
// has stopped.
func (s *service) newReporter() (_ *lifecycle.Reporter, forget func()) {
	r := &lifecycle.Reporter{Log: func(line string) { s.logger.Info("instance follows a rollout", "status", line) }}
	starting.Add(1)
	isLast := false
	r.OnStarted = func() {
		isLast = starting.Add(-1) == 0
		s.logReady()
	}
	if socket := os.Getenv(sdnotify.SocketVariable); socket != "" {
		send := sdnotify.Sender(socket, func(err error) { s.logger.Warn("failed to notify systemd", "error", err) })
		r.Notify = func(message string) {
			if message != sdnotify.Ready || isLast {
				send(message)
			}
		}
	}
	s.client.serving.Store(r, nil)
	return r, func() {
		s.client.serving.Delete(r)
		if !r.HasStarted() {
			starting.Add(-1)
		}
	}
}

func (s *service) logReady() {
	if !s.life.IsRegistered() {
		s.logger.Warn("instance is ready, but not registered, because the registry is down",
			"hint", "If the registry is running, check MUSTER_ADDR.")
		return
	}
	i := s.life.Instance
	s.logger.Info("instance is ready", "address", net.JoinHostPort(i.Address, strconv.Itoa(i.Port)))
}
