// Package sockets inspects the sockets on the local machine. It can list listening sockets with
// their owning processes, and identify which user opened a local connection. It relies on /proc and
// netlink, so it returns results only on Linux. Only root can see the sockets of other users'
// processes.
package sockets

import (
	"bufio"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/musterhq/muster/internal/proctree"
)

// Socket is a listening TCP socket or an unconnected UDP socket in the network namespace of this
// process. Two values are equal if they refer to the same socket.
type Socket struct {
	Network string // tcp or udp
	Local   netip.AddrPort
	inode   uint64
}

// Listening returns all listening TCP sockets and unconnected UDP sockets. It always fails on other
// systems than Linux.
func Listening() (listening []Socket, err error) {
	err = forEachListening(func(s Socket, _ int) { listening = append(listening, s) })
	return listening, err
}

// ListeningAt is like [Listening], but returns only the sockets at a port.
func ListeningAt(port int) ([]Socket, error) {
	all, err := Listening()
	return slices.DeleteFunc(all, func(s Socket) bool { return int(s.Local.Port()) != port }), err
}

// Unaccepted returns how many TCP connections to a port are waiting for a process to accept them.
// Errors are as for [Listening].
func Unaccepted(port int) (connections int, err error) {
	err = forEachListening(func(s Socket, queued int) {
		if s.Network == "tcp" && int(s.Local.Port()) == port {
			connections += queued
		}
	})
	return connections, err
}

// tables is the directory with the kernel's tables of sockets. /proc/net has the same ones, but
// systemd's ProcSubset=pid hides it.
const tables = "/proc/self/net/"

// forEachListening calls found for each listening socket, with the length of its receive queue.
//
// A hardened unit may lack either source. RestrictAddressFamilies can forbid netlink, and on recent
// kernels, ProcSubset=pid hides all tables if /proc was mounted without CAP_NET_ADMIN.
func forEachListening(found func(s Socket, queued int)) error {
	_, hidden := os.Stat(tables + "tcp")
	if hidden == nil {
		return readTables(found)
	}
	if err := dumpListening(found); err != nil {
		return fmt.Errorf("%w, and %w", hidden, err)
	}
	return nil
}

// readTables is [forEachListening] with /proc.
func readTables(found func(s Socket, queued int)) error {
	for _, network := range []string{"tcp", "udp"} {
		if err := readTable(network, tables+network, found); err != nil {
			return err
		}
		// A kernel without IPv6 has no table for it.
		if err := readTable(network, tables+network+"6", found); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// readTable reads a file in the format of the kernel's Documentation/networking/proc_net_tcp.rst.
// For TCP, the listening sockets come first. Package procfs would also parse all connections, which
// takes hundreds of milliseconds on a busy machine.
func readTable(network, path string, found func(s Socket, queued int)) error {
	const localColumn, peerColumn, queuesColumn, inodeColumn = 1, 2, 4, 9
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()

	lines := bufio.NewScanner(file)
	lines.Scan() // the header
	for lines.Scan() {
		columns := strings.Fields(lines.Text())
		isListening := len(columns) > inodeColumn && parseAddress(columns[peerColumn]).Port() == 0
		if isListening {
			inode, _ := strconv.ParseUint(columns[inodeColumn], 10, 64)
			_, receiveQueue, _ := strings.Cut(columns[queuesColumn], ":")
			queued, _ := strconv.ParseInt(receiveQueue, 16, 32)
			found(Socket{Network: network, Local: parseAddress(columns[localColumn]), inode: inode}, int(queued))
		} else if network == "tcp" {
			break // Only connections follow.
		}
	}
	return lines.Err()
}

// parseAddress parses an address such as 0100007F:1F90. Each 32 bits of the IP address are in the
// byte order of this machine.
func parseAddress(text string) netip.AddrPort {
	hexIP, hexPort, _ := strings.Cut(text, ":")
	raw, _ := hex.DecodeString(hexIP)
	for rest := raw; len(rest) >= 4; rest = rest[4:] {
		binary.NativeEndian.PutUint32(rest, binary.BigEndian.Uint32(rest))
	}
	ip, _ := netip.AddrFromSlice(raw)
	port, _ := strconv.ParseUint(hexPort, 16, 16)
	return netip.AddrPortFrom(ip.Unmap(), uint16(port))
}

// Holder returns the name and the pid of a process that holds one of the sockets, or false if it
// finds none.
func Holder(sockets []Socket) (name string, pid int, ok bool) {
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		if held, _ := split(sockets, p); len(held) > 0 {
			name, _ = p.Comm()
			return name, p.PID, true
		}
	}
	return "", 0, false
}

// SplitOwn divides sockets into those that this process or a descendant holds, and all others.
func SplitOwn(sockets []Socket) (own, others []Socket) {
	if len(sockets) == 0 {
		return nil, nil
	}
	return split(sockets, proctree.Of(os.Getpid())...)
}

// split divides sockets into those that one of the processes has open, and all others.
func split(sockets []Socket, processes ...procfs.Proc) (held, others []Socket) {
	var files []string
	for _, p := range processes {
		targets, _ := p.FileDescriptorTargets()
		files = append(files, targets...)
	}
	for _, s := range sockets {
		if slices.Contains(files, fmt.Sprintf("socket:[%d]", s.inode)) {
			held = append(held, s)
		} else {
			others = append(others, s)
		}
	}
	return held, others
}
