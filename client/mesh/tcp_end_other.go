//go:build !linux

package mesh

import "net"

// hasEnded returns false, so only a read notices that the peer has ended a connection.
func hasEnded(net.Conn) bool { return false }
