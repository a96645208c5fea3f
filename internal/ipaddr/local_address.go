package ipaddr

import (
	"context"
	"net"
)

// IsLocal reports whether a process on this machine can listen at a host.
func IsLocal(ctx context.Context, host string) bool {
	socket, err := new(net.ListenConfig).ListenPacket(ctx, "udp", net.JoinHostPort(host, "0"))
	return err == nil && socket.Close() == nil
}
