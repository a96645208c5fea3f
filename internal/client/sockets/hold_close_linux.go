package sockets

import (
	"errors"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// HoldCloses lets [PeerUser] identify a caller that closes its socket long before the connection
// is accepted. Without it, most callers of a burst are anonymous by then.
//
// The kernel forgets the owner when it acknowledges the FIN. So the listener gets a socket filter
// that drops each FIN, and its connections inherit the filter. Call [ReleaseClose] for each of them
// after PeerUser. A caller whose FIN was dropped sends it again, usually after 200 ms.
//
// It fails before Linux 6.17, where it would not help, and for a listener with Multipath TCP.
// Recent kernels also require CAP_NET_ADMIN.
func HoldCloses(l *net.TCPListener) error {
	if !keepsOwnerAfterClose(kernelRelease()) {
		return errors.ErrUnsupported
	}
	const flagsOffset, fin = 13, 0x01 // in the TCP header
	const drop, keep = 0, ^uint32(0)  // the number of bytes to pass on
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flagsOffset},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: fin, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: drop},
		{Code: unix.BPF_RET | unix.BPF_K, K: keep},
	}
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	return setOption(l, func(fd int) error {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &filter)
	})
}

// ReleaseClose undoes [HoldCloses] for a connection, which otherwise never sees its caller close.
// It does nothing for a connection of another listener.
func ReleaseClose(conn *net.TCPConn) error {
	err := setOption(conn, func(fd int) error {
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0)
	})
	hasNoFilter := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP) // as with Multipath TCP
	if hasNoFilter {
		return nil
	}
	return err
}

func setOption(socket syscall.Conn, set func(fd int) error) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	var setErr error
	if err := raw.Control(func(fd uintptr) { setErr = set(int(fd)) }); err != nil {
		return err
	}
	return os.NewSyscallError("setsockopt", setErr)
}
