package systemd

import (
	"slices"
	"strings"
)

// Relay gives an application a notification socket of its own, and passes its messages on to
// systemd. With systemd's socket, the application could complete its start before it is in
// discovery, and systemd would ignore it unless the unit had NotifyAccess=all.
type Relay struct {
	Socket    string      // systemd's
	IsStarted func() bool // whether this process has sent READY=1
	OnError   func(error) // gets the errors of [Notify]
}

// The variables of sd_notify(3) that are relayed. All others are dropped, among them MAINPID, which
// would make systemd stop the application without a drain.
var (
	relayedAlways = []string{
		"WATCHDOG", "WATCHDOG_USEC", "EXTEND_TIMEOUT_USEC", "BARRIER", "STOPPING", "RESTART_RESET",
		"FDSTORE", "FDSTOREREMOVE", "FDNAME", "FDPOLL",
		"ERRNO", "BUSERROR", "VARLINKERROR", "EXIT_STATUS",
	}

	// During the start, READY would end a hold, and STATUS would hide the reason for it. Afterward,
	// READY ends a reload.
	relayedAfterStart = []string{"READY", "RELOADING", "MONOTONIC_USEC", "STATUS"}
)

// relay sends the part of a message that is safe, if there is one.
func (r Relay) relay(message string, descriptors []int) {
	isStarted := r.IsStarted()
	lines := slices.DeleteFunc(strings.Split(message, "\n"), func(line string) bool {
		name, _, _ := strings.Cut(line, "=")
		isAllowedByNow := isStarted && slices.Contains(relayedAfterStart, name)
		return !isAllowedByNow && !slices.Contains(relayedAlways, name)
	})
	if len(lines) == 0 {
		return
	}
	if err := Notify(r.Socket, strings.Join(lines, "\n"), descriptors...); err != nil {
		r.OnError(err)
	}
}
