// Package sockets lists the sockets of this machine, and the processes that hold them. It reads
// /proc, so it finds nothing on other systems than Linux. Only root sees what the processes of other
// users hold.
package sockets

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/prometheus/procfs"
)

// Socket is a TCP or UDP socket in the network namespace of this process.
type Socket struct {
	Network   string // tcp or udp
	Local     netip.AddrPort
	Listening bool // it has no peer
	inode     uint64
}

// All returns all sockets. Two values are equal if they stand for the same socket.
func All() (all []Socket) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	add := func(network string, table procfs.NetTCP) {
		for _, line := range table {
			ip, _ := netip.AddrFromSlice(line.LocalAddr)
			all = append(all, Socket{
				Network:   network,
				Local:     netip.AddrPortFrom(ip.Unmap(), uint16(line.LocalPort)),
				Listening: line.RemPort == 0,
				inode:     line.Inode,
			})
		}
	}
	tcp4, _ := proc.NetTCP()  //nolint:staticcheck // needs no netlink library
	tcp6, _ := proc.NetTCP6() //nolint:staticcheck // needs no netlink library
	udp4, _ := proc.NetUDP()
	udp6, _ := proc.NetUDP6()
	add("tcp", slices.Concat(tcp4, tcp6))
	add("udp", procfs.NetTCP(slices.Concat(udp4, udp6)))
	return all
}

// ListeningAt returns the sockets that listen at a port.
func ListeningAt(port int) []Socket {
	return slices.DeleteFunc(All(), func(s Socket) bool { return !s.Listening || int(s.Local.Port()) != port })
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
	return split(sockets, selfAndDescendants()...)
}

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

func selfAndDescendants() []procfs.Proc {
	self, err := procfs.Self()
	if err != nil {
		return nil
	}
	children := map[int][]procfs.Proc{}
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		if stat, err := p.Stat(); err == nil && p.PID != self.PID {
			children[stat.PPID] = append(children[stat.PPID], p)
		}
	}
	found := []procfs.Proc{self}
	for n := 0; n < len(found); n++ {
		found = append(found, children[found[n].PID]...)
	}
	return found
}
