package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"syscall"

	"github.com/prometheus/procfs"
)

// listenAddress is an address that this process will listen on.
type listenAddress struct {
	address  string   // "" if the port is turned off
	flag     string   // that sets the address
	networks []string // tcp, udp
}

// checkPorts returns a helpful error for the first address that a node can't listen on.
func checkPorts(ctx context.Context, addresses ...listenAddress) error {
	for _, a := range addresses {
		if a.address == "" {
			continue
		}
		for _, network := range a.networks {
			if err := tryListen(ctx, network, a.address); err != nil {
				return a.explain(err)
			}
		}
	}
	return nil
}

// checkAddresses is [checkPorts] for a node that may be running.
// It finds the addresses of other machines, and those that are given twice.
func checkAddresses(ctx context.Context, addresses []listenAddress) error {
	flags := map[string]string{}
	for _, a := range addresses {
		if a.address == "" {
			continue
		}
		host, port, _ := net.SplitHostPort(a.address)
		if other := flags[a.address]; other != "" && port != "0" {
			return usagef("%s and %s are both %s: choose another port for one of them", other, a.flag, a.address)
		}
		flags[a.address] = a.flag
		if err := tryListen(ctx, "udp", net.JoinHostPort(host, "0")); err != nil {
			return a.explain(err)
		}
	}
	return nil
}

func tryListen(ctx context.Context, network, address string) error {
	var config net.ListenConfig
	var listener io.Closer
	var err error
	if network == "udp" {
		listener, err = config.ListenPacket(ctx, network, address)
	} else {
		listener, err = config.Listen(ctx, network, address)
	}
	if err != nil {
		return err
	}
	return listener.Close()
}

func (a listenAddress) explain(err error) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%s already listens on %s: stop it, or choose another port with %s", portOwner(a.address), a.address, a.flag)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s is not an address of this machine: choose one with %s", a.address, a.flag)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("this user is not allowed to listen on %s: choose a port above 1023 with %s", a.address, a.flag)
	default:
		return fmt.Errorf("%s: %w", a.flag, err)
	}
}

// portOwner returns the name and pid of the process that uses the port of an address, or "another process" if it is
// unknown. Only root can find the processes of other users.
func portOwner(address string) string {
	_, port, _ := net.SplitHostPort(address)
	var sockets []string // as they appear among the file descriptors of a process
	for _, socket := range localSockets() {
		if strconv.FormatUint(socket.LocalPort, 10) == port {
			sockets = append(sockets, fmt.Sprintf("socket:[%d]", socket.Inode))
		}
	}
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		targets, _ := p.FileDescriptorTargets()
		if slices.ContainsFunc(targets, func(target string) bool { return slices.Contains(sockets, target) }) {
			name, _ := p.Comm()
			return fmt.Sprintf("%s (pid %d)", name, p.PID)
		}
	}
	return "another process"
}

// localSockets returns the TCP and UDP sockets of this machine. It finds them only on Linux.
func localSockets() procfs.NetTCP {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	tcp4, _ := proc.NetTCP()  //nolint:staticcheck // needs no netlink library
	tcp6, _ := proc.NetTCP6() //nolint:staticcheck // needs no netlink library
	udp4, _ := proc.NetUDP()
	udp6, _ := proc.NetUDP6()
	return slices.Concat(tcp4, tcp6, procfs.NetTCP(udp4), procfs.NetTCP(udp6))
}
