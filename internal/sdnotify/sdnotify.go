// Package sdnotify sends the messages of sd_notify(3), with which a process tells systemd its state.
package sdnotify

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"
)

// SocketVariable is the environment variable in which systemd names its socket.
const SocketVariable = "NOTIFY_SOCKET"

// sendTimeout limits how long a message may wait while systemd does not read its socket, as during a
// reload of many units.
const sendTimeout = 10 * time.Second

// Ready is the message that completes a start.
const Ready = "READY=1\nSTATUS=ready"

// Status returns the message that sets the text which `systemctl status` shows.
func Status(text string) string {
	// Each line is a command for systemd, and systemd drops messages of more than 4 KiB.
	return fmt.Sprintf("STATUS=%.1000s", strings.ReplaceAll(text, "\n", "; "))
}

// ExtendTimeout returns the message that lets a start take at least this much longer.
func ExtendTimeout(d time.Duration) string {
	return fmt.Sprint("EXTEND_TIMEOUT_USEC=", d.Microseconds())
}

// Dial opens a connection for one message.
func Dial(socket string) (*net.UnixConn, error) {
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: socket})
	if err != nil {
		return nil, err
	}
	if err := conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// Send sends one message.
func Send(socket, message string) error {
	conn, err := Dial(socket)
	if err != nil {
		return err
	}
	_, err = conn.Write([]byte(message))
	return errors.Join(err, conn.Close())
}

// Sender returns a function that sends messages, and passes only its first error to warn.
func Sender(socket string, warn func(error)) func(message string) {
	var warnOnce sync.Once
	return func(message string) {
		if err := Send(socket, message); err != nil {
			warnOnce.Do(func() { warn(err) })
		}
	}
}
