//go:build !linux

package process

import (
	"syscall"
	"time"
	"unsafe"
)

// Raise terminates this process by a signal, without a core dump, which could overwrite the child's
// core dump. It returns if the signal has no effect. The caller must then exit.
func Raise(s syscall.Signal) {
	_ = syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{})

	// Even after signal.Reset, Go's handler ignores signals such as SIGUSR1, and prints all
	// goroutines after other signals.
	var defaultAction [4]uint64 // a struct sigaction with SIG_DFL
	_, _, _ = syscall.RawSyscall(syscall.SYS_SIGACTION, uintptr(s), uintptr(unsafe.Pointer(&defaultAction)), 0)

	_ = syscall.Kill(syscall.Getpid(), s)
	time.Sleep(time.Second) // Another thread may get the signal.
}
