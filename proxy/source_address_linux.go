package proxy

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// ForwardsFromLoopback reports whether the application behind a [Forwarder] sees all callers at a
// loopback address on this system.
const ForwardsFromLoopback = false

// setSource makes a dialer connect from an address of this machine.
func setSource(dialer *net.Dialer, source *net.TCPAddr) {
	dialer.LocalAddr = &net.TCPAddr{IP: source.IP, Zone: source.Zone}
	// Without this option, bind(2) takes a port that no other socket uses, not even one in TIME_WAIT.
	// The machine would run out of ports at about 470 new connections a second.
	dialer.Control = func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
		})
	}
}
