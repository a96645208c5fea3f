package peer

import (
	"time"

	"golang.org/x/sys/unix"
)

const userTimeoutOption, userTimeoutUnit = unix.TCP_USER_TIMEOUT, time.Millisecond
