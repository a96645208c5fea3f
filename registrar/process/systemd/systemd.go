// Package systemd reports a node's readiness and status to systemd. It also lets a child process
// use the notifications, the watchdog and the sockets of the unit.
package systemd

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/internal/sdnotify"
)

// statusInterval is how often a node checks whether its status for systemd has changed.
const statusInterval = 250 * time.Millisecond

// Report keeps systemd informed about a node until ctx ends, and then reports that the node stops.
// send delivers a message of the protocol sd_notify(3).
//
// READY=1 means the same as a 200 of /readyz, so the next node may be restarted when `systemctl
// restart` has returned. A node may wait for the other nodes without a time limit, so its unit must
// have no start timeout; see deploy/package/muster.service.
func Report(ctx context.Context, ready func() error, send func(message string) error, log *slog.Logger) {
	var delivered string
	var warnOnce sync.Once
	report := func(message string) {
		if message == delivered {
			return
		}
		if err := send(message); err != nil {
			warnOnce.Do(func() {
				log.Warn("failed to report status to systemd", "error", err, "hint", "check NOTIFY_SOCKET")
			})
			return
		}
		delivered = message
	}
	for ticks := time.Tick(statusInterval); ; {
		report(statusMessage(ready()))
		select {
		case <-ticks:
		case <-ctx.Done():
			report("STOPPING=1\nSTATUS=stopping")
			return
		}
	}
}

// statusMessage returns the message for systemd.
// notReady is the reason why the node is not ready, or nil.
func statusMessage(notReady error) string {
	if notReady == nil {
		return sdnotify.Ready
	}
	return sdnotify.Status(notReady.Error())
}

// Notify sends a message to the socket that systemd has named in NOTIFY_SOCKET. It attaches copies of
// the file descriptors.
func Notify(socket, message string, descriptors ...int) error {
	if len(descriptors) == 0 {
		return sdnotify.Send(socket, message)
	}
	conn, err := sdnotify.Dial(socket)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	// WriteMsgUnix refuses a datagram socket that is connected.
	raw, _ := conn.SyscallConn() // It fails only for a nil connection.
	timeoutErr := raw.Write(func(fd uintptr) (isDone bool) {
		err = unix.Sendmsg(int(fd), []byte(message), unix.UnixRights(descriptors...), nil, 0)
		return !errors.Is(err, unix.EAGAIN)
	})
	if timeoutErr != nil {
		return timeoutErr
	}
	return err
}
