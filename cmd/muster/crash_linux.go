package main

import (
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// prepareForCrash makes a panic or a fatal error end the process with SIGABRT, and without a core
// dump. By default, Go exits with status 2, which systemd units take for wrong settings, and do not
// restart.
//
// A core dump would contain keys and tokens. RLIMIT_CORE can't prevent it, because it does not apply
// to a dump into a pipe, and the application of 'muster run' would inherit it. A process that is not
// dumpable also hides its memory and its environment from that application.
func prepareForCrash() {
	if unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) == nil {
		debug.SetTraceback("crash")
	}
}
