package process

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/proctree"
	"github.com/musterhq/muster/registrar/process/systemd"
)

type childProcess struct {
	command     *exec.Cmd
	signals     chan os.Signal
	witness     interruptWitness
	killOrphans func() // see [killOnExit]; nil if the system can't do that
}

// forwardedSignals include SIGABRT, with which systemd's watchdog asks for a core dump.
var forwardedSignals = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGABRT,
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGCONT, syscall.SIGWINCH,
}

// startChild starts a child process, unless ctx has already ended: the child would miss the signal
// that ended it. If there is no error, the caller must call [childProcess.wait].
//
// In a terminal, the child shares the process group of this process, so that it can read input and
// job control works. Otherwise it leads a group of its own on Linux, and the whole group ends with
// this process, as in a container or under systemd.
func startChild(ctx context.Context, command *exec.Cmd) (*childProcess, error) {
	c := &childProcess{command: command, signals: make(chan os.Signal, 16)}
	if err := systemd.HandOver(command); err != nil {
		return nil, &StartError{err}
	}
	defer func() {
		for _, socket := range command.ExtraFiles {
			_ = socket.Close() // Otherwise it would stay open when the application closes it.
		}
	}()

	// Signals that are ignored here, for example by nohup, must stay ignored: the child inherits
	// that only if nothing here listens for them.
	notIgnored := slices.DeleteFunc(slices.Clone(forwardedSignals), signal.Ignored)
	signal.Notify(c.signals, notIgnored...)

	inTerminal := hasTerminal()
	if inTerminal {
		c.witness.environment = command.Env
		c.witness.start(ctx)
	}
	leadsGroup := canKillOrphans && !inTerminal
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: leadsGroup}

	if err := ctx.Err(); err != nil {
		c.release()
		return nil, err
	}
	if err := command.Start(); err != nil {
		c.release()
		return nil, &StartError{err}
	}
	target := command.Process.Pid
	if leadsGroup {
		target = -target // the whole process group
	}
	// If this fails, it is better to run the application unprotected than not at all.
	c.killOrphans, _ = killOnExit(target)
	return c, nil
}

// release undoes the preparations of [startChild], and kills the processes that the child has left
// behind.
func (c *childProcess) release() {
	if c.killOrphans != nil {
		c.killOrphans()
	}
	c.witness.stop()
	signal.Stop(c.signals)
}

// terminateTimeout is how long a child gets between the SIGTERM and the SIGKILL of
// [childProcess.terminate].
const terminateTimeout = 5 * time.Second

// terminate stops the child without a drain, and also its descendants, because a wrapper such as
// npm may not forward the signal. ctx must end when the child has exited.
func (c *childProcess) terminate(ctx context.Context) {
	tree := proctree.Of(c.command.Process.Pid)
	for _, p := range tree {
		_ = syscall.Kill(p.PID, syscall.SIGTERM)
	}
	if len(tree) == 0 { // The child is hidden in /proc.
		_ = c.command.Process.Signal(syscall.SIGTERM)
	}
	if concurrent.Sleep(ctx, terminateTimeout) {
		_ = c.command.Process.Kill()
	}
}

// hasReceived reports whether a terminal has sent a signal to the child as well as to this process.
func (c *childProcess) hasReceived(ctx context.Context, s os.Signal) bool {
	isFromKeyboard := s == syscall.SIGINT || s == syscall.SIGQUIT
	if !isFromKeyboard || !c.witness.groupWasInterrupted(ctx) {
		return false
	}
	group, err := syscall.Getpgid(c.command.Process.Pid) // Programs such as timeout leave the group.
	return err == nil && group == syscall.Getpgrp()
}

// stopHandler is told about the signals that ask the child to stop. Its functions are called one at a
// time.
type stopHandler struct {
	signal StopSignal

	// beforeStop is called before such a signal is passed on. Its context ends when the child exits.
	beforeStop func(childRuns context.Context)

	// afterQuit is called after beforeStop if the child may keep running. That is so for SIGQUIT, which
	// stops nginx and PHP-FPM gracefully, but only makes Java print its threads.
	afterQuit func()
}

// forwardSignals returns when c.signals is closed.
func (c *childProcess) forwardSignals(childRuns context.Context, h stopHandler) {
	isStopping := false
	for s := range c.signals {
		childHasIt := c.hasReceived(childRuns, s)
		stops := h.signal.stops(s)
		mayStop := s == syscall.SIGQUIT && !childHasIt
		needsDrain := !isStopping && (stops || mayStop)
		if needsDrain {
			h.beforeStop(childRuns)
			isStopping = stops
		}
		if !childHasIt {
			_ = c.command.Process.Signal(s) // fails if the child has exited
		}
		if needsDrain && !stops {
			h.afterQuit()
		}
	}
}

// wait passes on signals until the child exits. It returns an [ExitError] if the status is not 0.
func (c *childProcess) wait(ctx context.Context, h stopHandler) error {
	defer c.release()
	childRuns, markExited := context.WithCancel(ctx)
	var passingOn sync.WaitGroup
	passingOn.Go(func() { c.forwardSignals(childRuns, h) })

	status, err := waitForChild(ctx, c.command.Process.Pid)
	_ = c.command.Wait() // The process is gone, so this only releases its resources.
	markExited()
	signal.Stop(c.signals)
	close(c.signals)
	passingOn.Wait()

	switch {
	case err != nil:
		return fmt.Errorf("wait for process: %w", err)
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
