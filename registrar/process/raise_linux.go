package process

import (
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Raise terminates this process by a signal, without a core dump, which could overwrite the child's
// core dump. It returns if the signal has no effect, as in PID 1. The caller must then exit.
func Raise(s syscall.Signal) {
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // RLIMIT_CORE does not apply to dumps into a pipe.

	// Even after signal.Reset, Go's handler ignores signals such as SIGUSR1, and prints all
	// goroutines after other signals.
	var defaultAction [4]uint64 // a struct sigaction with SIG_DFL
	const maskBytes = 8
	_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION,
		uintptr(s), uintptr(unsafe.Pointer(&defaultAction)), 0, maskBytes, 0, 0)

	runtime.LockOSThread() // A signal to the calling thread arrives before the call returns.
	_ = unix.Tgkill(unix.Getpid(), unix.Gettid(), s)
}
