package main

import (
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"
)

func TestClosedTerminalStopsCommand(t *testing.T) {
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("NOT RUN: these tests run under nohup")
	}
	defer signal.Reset(syscall.SIGINT, syscall.SIGTERM) // Not SIGHUP: one that is still pending would end all tests.
	ctx := untilSignal(t.Context())
	for range 3 { // Only the first one counts; the others must not end the process.
		if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(20 * time.Second):
			t.Fatal("the command continues")
		}
	}
}
