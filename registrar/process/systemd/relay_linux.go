package systemd

import (
	"crypto/rand"
	"errors"
	"net"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

// systemd's own limits for one message.
const (
	maxMessageBytes = 4096
	maxDescriptors  = 253
)

// Start opens the socket for the application, and returns the value for its NOTIFY_SOCKET. The
// caller must call stop, which first relays the messages that have already arrived.
func (r Relay) Start() (socket string, stop func(), err error) {
	conn, err := listenForApplication()
	if err != nil {
		return "", nil, err
	}
	socket = conn.LocalAddr().String()
	var running sync.WaitGroup
	running.Go(func() { r.serve(conn) })
	return socket, func() {
		if Notify(socket, endOfMessages) == nil {
			running.Wait()
		}
		_ = conn.Close()
		running.Wait()
		if filepath.IsAbs(socket) {
			_ = os.Remove(socket)
		}
	}, nil
}

// endOfMessages ends [Relay.serve] if it comes from this process.
const endOfMessages = "X_MUSTER_END=1"

// listenForApplication returns a socket that tells who has sent each message. Every user can write
// to it, because the application may switch its user.
//
// Some libraries support only a path. But a unit with ProtectSystem=strict may have no directory
// for one, and then gets an abstract socket.
func listenForApplication() (*net.UnixConn, error) {
	name := "muster-notify-" + rand.Text()
	path := filepath.Join(os.TempDir(), name)
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path})
	if err == nil {
		_ = os.Chmod(path, 0o666) //nolint:gosec // [isOfThisUnit] checks each sender.
	} else if conn, err = net.ListenUnixgram("unixgram", &net.UnixAddr{Name: "@" + name}); err != nil {
		return nil, err
	}
	raw, _ := conn.SyscallConn() // It fails only for a nil connection.
	_ = raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PASSCRED, 1) })
	if err != nil {
		return nil, errors.Join(os.NewSyscallError("setsockopt", err), conn.Close())
	}
	return conn, nil
}

// serve relays messages until conn is closed or gets [endOfMessages].
func (r Relay) serve(conn *net.UnixConn) {
	const descriptorBytes = 4
	buffer := make([]byte, maxMessageBytes)
	control := make([]byte, unix.CmsgSpace(unix.SizeofUcred)+unix.CmsgSpace(maxDescriptors*descriptorBytes))
	for {
		n, controlBytes, flags, _, err := conn.ReadMsgUnix(buffer, control)
		if err != nil {
			return
		}
		message := string(buffer[:n])
		sender, descriptors := parseControl(control[:controlBytes])
		if message == endOfMessages && sender != nil && int(sender.Pid) == os.Getpid() {
			return
		}
		if isWhole := flags&(unix.MSG_TRUNC|unix.MSG_CTRUNC) == 0; isWhole && isOfThisUnit(sender) {
			r.relay(message, descriptors)
		}
		for _, fd := range descriptors {
			_ = unix.Close(fd)
		}
	}
}

// parseControl returns the sender of a message, which may be nil, and the attached descriptors.
func parseControl(control []byte) (sender *unix.Ucred, descriptors []int) {
	messages, _ := unix.ParseSocketControlMessage(control) // The kernel has written them.
	for _, m := range messages {
		if credentials, err := unix.ParseUnixCredentials(&m); err == nil {
			sender = credentials
		}
		rights, _ := unix.ParseUnixRights(&m)
		descriptors = append(descriptors, rights...)
	}
	return sender, descriptors
}

// isOfThisUnit reports whether a sender may speak for the application. Root and the user of this
// process could stop it with a signal anyway. systemd gives each unit a session of its own, which no
// other process can join.
func isOfThisUnit(sender *unix.Ucred) bool {
	if sender == nil {
		return false
	}
	if sender.Uid == 0 || int(sender.Uid) == os.Geteuid() {
		return true
	}
	theirs, err := unix.Getsid(int(sender.Pid))
	ours, _ := unix.Getsid(0)
	isVisible := sender.Pid != 0 && err == nil // A process in another PID namespace has the ID 0.
	return isVisible && theirs == ours
}
