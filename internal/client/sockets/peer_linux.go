package sockets

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// timeWaitTimer is the [diagResponse.Timer] of the small record that replaces a closed socket once
// its FIN is acknowledged. The state of that record can still be FIN_WAIT2.
const timeWaitTimer = 3

var errPeerGone = errors.New("cannot determine the caller's user ID, because it has already closed the connection")

// PeerUser returns the ID of the user who has opened the other end of a TCP connection. That end
// must be in the same network namespace. The kernel looks the socket up in a hash table, so the
// cost does not depend on the number of sockets. On other systems than Linux, the error is
// [errors.ErrUnsupported].
//
// Call it right after accepting the connection. If the other end is closed, the kernel knows its
// owner only until it acknowledges the FIN, which it delays by 40 ms. Before Linux 6.17, it does
// not know the owner of a closed socket at all. The result is then an error; see [HoldCloses].
func PeerUser(conn *net.TCPConn) (uid int, err error) {
	ours := conn.LocalAddr().(*net.TCPAddr).AddrPort()
	theirs := conn.RemoteAddr().(*net.TCPAddr).AddrPort()
	peer, err := findTCPSocket(theirs, ours)
	if errors.Is(err, unix.ENOENT) {
		return 0, errPeerGone
	} else if err != nil {
		return 0, err
	}

	// Once a connection is gone, the lookup can find a listener or a new connection with the same
	// port, which another user may own.
	connected := []uint8{unix.BPF_TCP_ESTABLISHED, unix.BPF_TCP_FIN_WAIT1, unix.BPF_TCP_FIN_WAIT2}
	isOtherSocket := !slices.Contains(connected, peer.State) || wasReset(conn)
	if isOtherSocket || !peer.hasOwner(kernelRelease) {
		return 0, errPeerGone
	}
	return int(peer.UID), nil
}

// hasOwner reports whether UID is the user who opened the socket. The kernel also reports user 0 if
// it has forgotten the owner, and anybody can cause that by closing the socket.
func (s diagResponse) hasOwner(release func() string) bool {
	isOpen := s.Inode != 0
	if isOpen || s.UID != 0 {
		return true
	}
	return s.Timer != timeWaitTimer && keepsOwnerAfterClose(release())
}

// keepsOwnerAfterClose reports whether a release of Linux is known to have commit c51da3f7a161,
// "net: remove sock_i_uid()". An experiment could also detect a backport, but it would need a
// socket of another user, which root cannot create in a container without capabilities.
func keepsOwnerAfterClose(release string) bool {
	const firstMajor, firstMinor = 6, 17
	var major, minor int
	_, _ = fmt.Sscanf(release, "%d.%d", &major, &minor) // An unknown format counts as old.
	return major > firstMajor || (major == firstMajor && minor >= firstMinor)
}

// kernelRelease returns what uname -r prints.
func kernelRelease() string {
	var name unix.Utsname
	_ = unix.Uname(&name) // It fails only for an invalid pointer.
	return unix.ByteSliceToString(name.Release[:])
}

// CheckPeerUser returns an error if [PeerUser] can't work in this process, as in a sandbox without
// netlink. It tries the lookup with a listener of this process.
func CheckPeerUser(l *net.TCPListener) error {
	_, err := findTCPSocket(l.Addr().(*net.TCPAddr).AddrPort(), netip.AddrPort{})
	return err
}

// wasReset reports whether conn has lost its peer, or cannot be examined.
func wasReset(conn *net.TCPConn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return true
	}
	var peerErr error
	err = raw.Control(func(fd uintptr) { _, peerErr = unix.Getpeername(int(fd)) })
	return err != nil || peerErr != nil
}
