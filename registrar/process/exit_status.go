package process

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/registry"
)

// The exit statuses that a POSIX shell uses.
const (
	statusFailed        = 1
	statusNotExecutable = 126
	statusNotFound      = 127
	statusSignalBase    = 128 // The number of the signal is added.
)

// ExitError reports that the child has failed.
type ExitError struct {
	Status int            // its exit status, or 128 plus the number of the signal
	Signal syscall.Signal // the signal that has terminated it, or 0; see [Raise]
}

func (e *ExitError) Error() string {
	return fmt.Sprintf("process exited with status %d", e.Status)
}

// exitOf returns how a child has ended, given the result of starting it or of waiting for it. It
// returns nil if that is unknown.
func exitOf(err error) *registry.Exit {
	if failed, ok := errors.AsType[*StartError](err); ok {
		return &registry.Exit{Status: failed.Status()}
	}
	exit, hasFailed := errors.AsType[*ExitError](err)
	switch {
	case err == nil:
		return &registry.Exit{}
	case !hasFailed:
		return nil
	case exit.Signal != 0:
		return &registry.Exit{Signal: cmp.Or(unix.SignalName(exit.Signal), fmt.Sprintf("SIG%d", exit.Signal))}
	default:
		return &registry.Exit{Status: exit.Status}
	}
}

// StartError reports that the child could not be started.
type StartError struct{ err error }

func (e *StartError) Error() string { return "failed to start process: " + e.err.Error() }

// Status returns the exit status that a shell would have: 127 if the command is missing, and 126 if
// it can't be executed.
func (e *StartError) Status() int {
	if errors.Is(e.err, fs.ErrNotExist) {
		return statusNotFound
	}
	lookup, _ := errors.AsType[*exec.Error](e.err)
	if errors.Is(e.err, exec.ErrNotFound) && !existsInPath(lookup.Name) {
		return statusNotFound
	}
	return statusNotExecutable
}

// existsInPath reports whether a directory in PATH has a file with the name. Unlike
// [exec.LookPath], it also finds files that are not executable.
func existsInPath(name string) bool {
	return slices.ContainsFunc(filepath.SplitList(os.Getenv("PATH")), func(dir string) bool {
		info, err := os.Stat(filepath.Join(dir, name))
		return err == nil && !info.IsDir()
	})
}
