//go:build !linux

package proxy

import "net"

// ForwardsFromLoopback reports whether the application behind a [Forwarder] sees all callers at a
// loopback address on this system.
const ForwardsFromLoopback = true

// setSource does nothing. Only Linux is known to connect to loopback from another address.
func setSource(*net.Dialer, *net.TCPAddr) {}
