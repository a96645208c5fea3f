//go:build !linux

package peer

import "syscall"

// setUserTimeout does nothing, because only Linux has TCP_USER_TIMEOUT. Keep-alives, pings and the timeouts of Raft remain.
func setUserTimeout(_, _ string, _ syscall.RawConn) error { return nil }
