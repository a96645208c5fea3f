// Package systemd reports a process's readiness and status to systemd using the sd_notify protocol.
// It also lets a child process use the notifications, the watchdog and the sockets of the unit.
package systemd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// statusInterval is how often a node checks whether its status for systemd has changed.
	statusInterval = 250 * time.Millisecond

	// notifyTimeout limits how long a message may wait while systemd does not read its socket, as
	// during a reload of many units.
	notifyTimeout = 10 * time.Second
)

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

// Ready is the message that completes a start.
const Ready = "READY=1\nSTATUS=ready"

// statusMessage returns the message for systemd.
// notReady is the reason why the node is not ready, or nil.
func statusMessage(notReady error) string {
	if notReady == nil {
		return Ready
	}
	return Status(notReady.Error())
}

// Status returns the message that sets the text which `systemctl status` shows.
func Status(text string) string {
	// Each line is a command for systemd, and systemd drops messages of more than 4 KiB.
	return fmt.Sprintf("STATUS=%.1000s", strings.ReplaceAll(text, "\n", "; "))
}

// ExtendTimeout returns the message that lets a start take at least this much longer.
func ExtendTimeout(d time.Duration) string {
	return fmt.Sprint("EXTEND_TIMEOUT_USEC=", d.Microseconds())
}

// Notify sends a message to the socket that systemd has named in NOTIFY_SOCKET. It attaches copies of
// the file descriptors.
func Notify(socket, message string, descriptors ...int) error {
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: socket})
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetWriteDeadline(time.Now().Add(notifyTimeout)); err != nil {
		return err
	}
	if len(descriptors) == 0 {
		_, err = conn.Write([]byte(message))
		return err
	}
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
