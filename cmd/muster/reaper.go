package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// anyChild stands for all child processes in a call of wait4.
const anyChild = -1

// waitForChild waits until a child process exits or ctx ends. With [anyChild], it waits until ctx ends.
//
// PID 1, such as the entry point of a container, becomes the parent of all orphans. There, waitForChild also reaps all other
// children, which would otherwise stay zombies. So nothing else may wait for a child at the same time.
func waitForChild(ctx context.Context, pid int) (status syscall.WaitStatus, err error) {
	awaited := pid
	if os.Getpid() == 1 {
		awaited = anyChild
	}
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	defer signal.Stop(exits)
	for {
		switch reaped, err := syscall.Wait4(awaited, &status, syscall.WNOHANG, nil); {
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

// reapOrphans reaps orphans until ctx ends, if this process is PID 1. It is for commands that start no programs: their orphans come
// from other processes in the container, such as probes.
func reapOrphans(ctx context.Context) {
	if os.Getpid() == 1 {
		_, _ = waitForChild(ctx, anyChild)
	}
}
