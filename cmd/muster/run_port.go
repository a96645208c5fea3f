package main

import (
	"context"
	"errors"
	"net"
	"strconv"
	"syscall"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/pause"
	"github.com/musterhq/muster/registry"
)

// reportPort reports when the port of an instance is closed or opened again, until ctx ends. A timeout changes nothing: it
// would take all instances of an overloaded service out of discovery.
func reportPort(ctx context.Context, r *client.Registration, instance *registry.Instance) {
	const closed = "the port refuses connections"
	for open, reported := true, false; pause.For(ctx, portInterval); {
		if !reported && r.Instance().Reported.Output == closed {
			open = false // An earlier process has reported it, and has ended without a deregistration.
		}
		// The client repeats a report that has failed.
		switch err := tryPort(ctx, instance); {
		case open && errors.Is(err, syscall.ECONNREFUSED):
			open, reported = false, true
			_ = r.Report(ctx, registry.Unhealthy, closed)
		case !open && err == nil:
			open, reported = true, true
			_ = r.Report(ctx, registry.Healthy, "")
		}
	}
}

// tryPort opens and closes a connection to an instance. If its address does not belong to this machine, the same port of
// localhost counts too: a machine behind NAT may be unable to reach its own public address.
func tryPort(ctx context.Context, instance *registry.Instance) error {
	connect := func(host string) error {
		dialer := net.Dialer{Timeout: portInterval}
		conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(instance.Port)))
		if err != nil {
			return err
		}
		return conn.Close()
	}
	if isLocal(ctx, instance.Address) {
		return connect(instance.Address)
	}
	err := connect("localhost")
	if err != nil && connect(instance.Address) == nil {
		return nil
	}
	return err
}

// isLocal reports whether a program on this machine can listen at a host.
func isLocal(ctx context.Context, host string) bool {
	socket, err := new(net.ListenConfig).ListenPacket(ctx, "udp", net.JoinHostPort(host, "0"))
	return err == nil && socket.Close() == nil
}
