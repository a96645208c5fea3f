package systemd

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// pidVariables name the one process that may use the sockets of a socket unit, and the one that must
// feed the watchdog. Libraries ignore both features in every other process.
var pidVariables = []string{listenPID, "WATCHDOG_PID"}

const (
	listenPID   = "LISTEN_PID"
	firstSocket = 3 // SD_LISTEN_FDS_START

	// launcherName is the first argument with which [HandOver] starts this program again. The others
	// are the variables to set, the path of the application, and its arguments.
	launcherName = "muster-launch"
)

// HandOver makes a command take over the sockets and the watchdog that systemd has given to this
// process, if there are any. The sockets become its ExtraFiles, which the caller must close after the
// start. The command must have its final environment.
//
// The variables must contain the PID of the application, which is not known before it exists. So the
// command starts as another copy of this program, whose [Launch] sets them.
func HandOver(command *exec.Cmd) error {
	names := slices.DeleteFunc(slices.Clone(pidVariables), func(name string) bool {
		return !slices.Contains(command.Env, fmt.Sprint(name, "=", os.Getpid()))
	})
	if len(names) == 0 {
		return nil
	}
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("cannot hand %s over to the application: %w", strings.Join(names, " and "), err)
	}
	if slices.Contains(names, listenPID) {
		if command.ExtraFiles, err = inheritedSockets(); err != nil {
			return err
		}
	}
	command.Args = append([]string{launcherName, strings.Join(names, ","), command.Path}, command.Args...)
	command.Path = self
	return nil
}

// inheritedSockets returns the files that LISTEN_FDS announces.
func inheritedSockets() (files []*os.File, _ error) {
	count, _ := strconv.Atoi(os.Getenv("LISTEN_FDS")) // The application decides what another value means.
	for fd := firstSocket; fd < firstSocket+count; fd++ {
		// Only the files that this process has opened itself are marked close-on-exec.
		if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err != nil || flags&unix.FD_CLOEXEC != 0 {
			return nil, fmt.Errorf("LISTEN_FDS is %d, but file descriptor %d was not passed to this process", count, fd)
		}
		files = append(files, os.NewFile(uintptr(fd), "socket from systemd"))
	}
	return files, nil
}

// Launch replaces this process with the application if [HandOver] has started it, and otherwise does
// nothing. It must be called first in main. The error is that of execve(2).
func Launch() error {
	const names, path, arguments = 1, 2, 3 // in os.Args
	if len(os.Args) <= arguments || os.Args[0] != launcherName {
		return nil
	}
	for name := range strings.SplitSeq(os.Args[names], ",") {
		_ = os.Setenv(name, strconv.Itoa(os.Getpid()))
	}
	_ = os.Unsetenv("LISTEN_PIDFDID") // Since systemd 259, it identifies the process too, but is optional.

	err := syscall.Exec(os.Args[path], os.Args[arguments:], os.Environ()) //nolint:gosec // the user's command
	return &os.PathError{Op: "exec", Path: os.Args[path], Err: err}
}
