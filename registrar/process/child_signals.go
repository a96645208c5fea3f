package process

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

type childProcess struct {
	command *exec.Cmd
	signals chan os.Signal
	witness interruptWitness
}

var signalsToPassOn = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT,
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGCONT, syscall.SIGWINCH,
}

// startChild starts a child that shares the terminal and the process group of this process.
// It starts none if ctx has ended, because the child would miss the signal that has ended it.
//
// Unless there is an error, the same goroutine must call [childProcess.wait]. Until then it is locked to its
// thread, so that no other goroutine can end that thread; see [killWithThread].
func startChild(ctx context.Context, command *exec.Cmd) (*childProcess, error) {
	c := &childProcess{command: command, signals: make(chan os.Signal, 16)}
	// Signals that are ignored here, for example by nohup, must stay ignored: the child inherits
	// that only if nothing here listens for them.
	notIgnored := slices.DeleteFunc(slices.Clone(signalsToPassOn), signal.Ignored)
	signal.Notify(c.signals, notIgnored...)
	c.witness.start(ctx)
	runtime.LockOSThread()
	killWithThread(command)
	if err := ctx.Err(); err != nil {
		c.release()
		return nil, err
	}
	if err := c.command.Start(); err != nil {
		c.release()
		return nil, &StartError{err}
	}
	return c, nil
}

// release undoes the preparations of [startChild].
func (c *childProcess) release() {
	runtime.UnlockOSThread()
	c.witness.stop()
	signal.Stop(c.signals)
}

// terminateTimeout is how long a child gets between the SIGTERM and the SIGKILL of [childProcess.terminate].
const terminateTimeout = 5 * time.Second

// terminate stops the child without a drain. ctx must end when the child has exited.
func (c *childProcess) terminate(ctx context.Context) {
	_ = c.command.Process.Signal(syscall.SIGTERM)
	if concurrent.Sleep(ctx, terminateTimeout) {
		_ = c.command.Process.Kill()
	}
}

// wait passes on signals until the child exits. Before it passes on the first SIGTERM or SIGINT, it
// calls beforeStop, with a context that ends when the child exits. It returns an [ExitError] if the
// status is not 0.
func (c *childProcess) wait(ctx context.Context, beforeStop func(childRuns context.Context)) error {
	defer c.release()
	childRuns, markExited := context.WithCancel(ctx)
	prepareStop := sync.OnceFunc(func() { beforeStop(childRuns) })
	var passingOn sync.WaitGroup
	passingOn.Go(func() {
		for s := range c.signals {
			childHasIt := s == syscall.SIGINT && c.witness.groupWasInterrupted(ctx)
			if s == syscall.SIGTERM || s == syscall.SIGINT {
				prepareStop()
			}
			if !childHasIt {
				_ = c.command.Process.Signal(s) // fails if the child has exited
			}
		}
	})

	status, err := waitForChild(ctx, c.command.Process.Pid)
	_ = c.command.Wait() // The process is gone, so this only releases its resources.
	markExited()
	signal.Stop(c.signals)
	close(c.signals)
	passingOn.Wait()

	switch {
	case err != nil:
		return fmt.Errorf("wait for the process: %w", err)
	case status.Signaled():
		return &ExitError{Status: statusSignalBase + int(status.Signal()), Signal: status.Signal()}
	case status.ExitStatus() != 0:
		return &ExitError{Status: status.ExitStatus()}
	default:
		return nil
	}
}

// anyChild stands for all child processes in a call of wait4.
const anyChild = -1

// waitForChild waits until a child process exits or ctx ends.
// With [anyChild], it waits until ctx ends.
//
// PID 1, such as the entry point of a container, becomes the parent of all orphans. There,
// waitForChild also reaps all other children, which would otherwise stay zombies. So nothing else
// may wait for a child at the same time.
func waitForChild(ctx context.Context, pid int) (status syscall.WaitStatus, err error) {
	awaited := pid
	if os.Getpid() == 1 {
		awaited = anyChild
	}
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	defer signal.Stop(exits)
	for {
		reaped, err := syscall.Wait4(awaited, &status, syscall.WNOHANG, nil)
		switch {
		case err != nil && pid != anyChild:
			return 0, os.NewSyscallError("wait4", err)
		case err == nil && reaped == pid:
			return status, nil
		case reaped > 0:
			continue // One signal can stand for several exits.
		}
		select {
		case <-exits:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// ReapOrphans reaps orphans until ctx ends, if this process is PID 1. It is for commands that start
// no children: their orphans come from other processes in the container, such as probes. It takes
// the exit status of every child, so it must not run at the same time as [Run] or [exec.Cmd.Wait].
// In any other process than PID 1, it returns immediately.
func ReapOrphans(ctx context.Context) {
	if os.Getpid() == 1 {
		_, _ = waitForChild(ctx, anyChild)
	}
}
