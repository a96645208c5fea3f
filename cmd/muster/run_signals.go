package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// childError is the exit status of a program that has failed. It becomes the exit status of this process.
type childError struct{ status int }

func (e *childError) Error() string {
	return fmt.Sprintf("the program exited with status %d", e.status)
}

type childProcess struct {
	command *exec.Cmd
	signals chan os.Signal
}

var forwardedSignals = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT,
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGCONT, syscall.SIGWINCH,
}

// startChild starts a program with the terminal and the process group of this one.
func (p *program) startChild(ctx context.Context, line []string) (*childProcess, error) {
	c := &childProcess{signals: make(chan os.Signal, 16)}
	c.command = exec.CommandContext(context.WithoutCancel(ctx), line[0], line[1:]...) //nolint:gosec // the user's command
	c.command.Stdin, c.command.Stdout, c.command.Stderr = os.Stdin, p.stdout, p.stderr
	// Signals that are ignored here, for example by nohup, must stay ignored: the program inherits that only if nothing here
	// listens for them.
	signal.Notify(c.signals, slices.DeleteFunc(slices.Clone(forwardedSignals), signal.Ignored)...)
	if err := c.command.Start(); err != nil {
		signal.Stop(c.signals)
		return nil, fmt.Errorf("start the program: %w", err)
	}
	return c, nil
}

// wait forwards signals until the program exits, and calls beforeStop before it forwards SIGTERM or SIGINT. It returns a
// [childError] if the status is not 0.
func (c *childProcess) wait(beforeStop func()) error {
	var forwarding sync.WaitGroup
	forwarding.Go(func() {
		for s := range c.signals {
			if s == syscall.SIGTERM || s == syscall.SIGINT {
				beforeStop()
			}
			if !sentByTerminal(s) {
				_ = c.command.Process.Signal(s) // fails if the program has exited
			}
		}
	})
	err := c.command.Wait()
	signal.Stop(c.signals)
	close(c.signals)
	forwarding.Wait()
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}
	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return &childError{128 + int(status.Signal())}
	}
	return &childError{exit.ExitCode()}
}

// sentByTerminal reports whether the terminal sends a signal to the whole process group. The program has received it
// already, and many programs exit at once after a second one.
func sentByTerminal(s os.Signal) bool {
	if s != syscall.SIGINT && s != syscall.SIGQUIT && s != syscall.SIGWINCH {
		return false
	}
	terminal, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	defer func() { _ = terminal.Close() }()
	foreground, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	return err == nil && foreground == unix.Getpgrp()
}
