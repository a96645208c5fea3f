package sockets

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// The messages of sock_diag(7). Ports and addresses are in network byte order, and all other
// numbers in that of this machine.
type (
	diagSocketID struct { // struct inet_diag_sockid
		LocalPort, RemotePort [2]byte
		Local, Remote         [16]byte
		Interface             uint32
		Cookie                [2]uint32
	}
	diagRequest struct { // struct inet_diag_req_v2
		Header                          unix.NlMsghdr
		Family, Protocol, Extensions, _ uint8
		States                          uint32
		ID                              diagSocketID
	}
	diagResponse struct { // struct inet_diag_msg
		Family, State, Timer, Retransmits uint8
		ID                                diagSocketID
		Expires, ReadQueue, WriteQueue    uint32
		UID, Inode                        uint32
	}
)

// These wildcards make a [diagRequest] match by the addresses alone.
const (
	allStates = ^uint32(0)
	noCookie  = ^uint32(0) // INET_DIAG_NOCOOKIE
)

// findTCPSocket asks the kernel for the socket with two addresses. The error is [unix.ENOENT] if
// there is none.
func findTCPSocket(local, remote netip.AddrPort) (found diagResponse, err error) {
	request := diagRequest{
		Family:   unix.AF_INET6,
		Protocol: unix.IPPROTO_TCP,
		States:   allStates,
		ID:       diagSocketID{Cookie: [2]uint32{noCookie, noCookie}},
	}
	if local.Addr().Unmap().Is4() {
		request.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(request.ID.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(request.ID.RemotePort[:], remote.Port())
	copy(request.ID.Local[:], local.Addr().Unmap().AsSlice())
	copy(request.ID.Remote[:], remote.Addr().Unmap().AsSlice())

	err = askKernel(request, func(s diagResponse) { found = s })
	return found, err
}

// dumpListening is like [readTables], but uses netlink.
func dumpListening(found func(s Socket, queued int)) error {
	for _, kind := range []struct {
		network         string
		protocol, state uint8
	}{
		{"tcp", unix.IPPROTO_TCP, unix.BPF_TCP_LISTEN},
		{"udp", unix.IPPROTO_UDP, unix.BPF_TCP_CLOSE},
	} {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			request := diagRequest{Family: family, Protocol: kind.protocol, States: 1 << kind.state}
			request.Header.Flags = unix.NLM_F_DUMP
			err := askKernel(request, func(s diagResponse) {
				found(Socket{Network: kind.network, Local: s.local(), inode: uint64(s.Inode)}, int(s.ReadQueue))
			})
			lacksModule := kind.network == "udp" && errors.Is(err, unix.ENOENT) // udp_diag is optional.
			if err != nil && !lacksModule {
				return err
			}
		}
	}
	return nil
}

func (s diagResponse) local() netip.AddrPort {
	ip := netip.AddrFrom16(s.ID.Local).Unmap()
	if s.Family == unix.AF_INET {
		ip = netip.AddrFrom4([4]byte(s.ID.Local[:]))
	}
	return netip.AddrPortFrom(ip, binary.BigEndian.Uint16(s.ID.LocalPort[:]))
}

// askKernel sends a request to sock_diag(7), and calls found for each socket in the response. It does
// not block, because the kernel has queued the next part of the response when a call returns.
func askKernel(request diagRequest, found func(diagResponse)) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("sock_diag: %w", err)
		}
	}()
	isDump := request.Header.Flags&unix.NLM_F_DUMP != 0
	request.Header.Type = unix.SOCK_DIAG_BY_FAMILY
	request.Header.Flags |= unix.NLM_F_REQUEST
	request.Header.Len = uint32(binary.Size(request))
	message, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	defer func() { _ = unix.Close(fd) }()
	if _, err := unix.Write(fd, message); err != nil {
		return os.NewSyscallError("write", err)
	}

	const singleBytes, dumpBytes = 512, 32 << 10
	if !isDump {
		_, err := receive(fd, make([]byte, singleBytes), found)
		return err
	}
	for buffer := make([]byte, dumpBytes); ; {
		if isDone, err := receive(fd, buffer, found); isDone || err != nil {
			return err
		}
	}
}

// receive reads one part of a response, and reports whether it has ended a dump.
func receive(fd int, buffer []byte, found func(diagResponse)) (isDone bool, _ error) {
	n, err := unix.Read(fd, buffer)
	if err != nil {
		return false, os.NewSyscallError("read", err)
	}
	messages, err := syscall.ParseNetlinkMessage(buffer[:n])
	if err != nil {
		return false, err
	}
	for _, m := range messages {
		if m.Header.Type == unix.NLMSG_ERROR || m.Header.Type == unix.NLMSG_DONE {
			if errno := unix.Errno(-int32(binary.NativeEndian.Uint32(m.Data))); errno != 0 {
				return false, errno
			}
			return true, nil
		}
		var s diagResponse
		if _, err := binary.Decode(m.Data, binary.NativeEndian, &s); err != nil {
			return false, err
		}
		found(s)
	}
	return false, nil
}
