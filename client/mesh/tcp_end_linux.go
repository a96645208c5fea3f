package mesh

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/mtls"
)

// hasEnded reports whether the peer has closed or reset a connection, and has left no data to read.
// It does not read, because that would take the error of a reset from the caller.
func hasEnded(conn net.Conn) (ended bool) {
	if secure, ok := conn.(*mtls.Conn); ok {
		conn = secure.NetConn()
	}
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, _ := socket.SyscallConn() // It fails only for a nil connection.
	_ = raw.Control(func(fd uintptr) {
		events := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}} //nolint:gosec // A descriptor has 32 bits.
		ready, _ := unix.Poll(events, 0)
		unread, _ := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
		ended = ready > 0 && unread == 0
	})
	return ended
}
