package main

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// The units have RestartPreventExitStatus=2, which is also the status with which Go ends a crash.
func TestCrashIsNoUsageErrorAndLeavesNoCore(t *testing.T) {
	const variable = "CRASH_OF_TEST"
	if kind := os.Getenv(variable); kind != "" {
		prepareForCrash()
		if kind == "panic" {
			go panic("a bug")
		} else {
			_ = syscall.Kill(os.Getpid(), syscall.SIGQUIT)
		}
		<-t.Context().Done()
	}
	t.Parallel()
	self, err := os.Executable()
	must(t, err)
	for _, kind := range []string{"panic", "SIGQUIT"} {
		const script = `ulimit -c "$(ulimit -Hc)"; exec "$0" -test.run "^$1$"`
		crash := exec.CommandContext(t.Context(), "sh", "-c", script, self, t.Name())
		crash.Env = append(os.Environ(), variable+"="+kind)
		crash.Dir = t.TempDir()
		output, err := crash.CombinedOutput()
		status := crash.ProcessState.Sys().(syscall.WaitStatus)
		if status.Signal() != syscall.SIGABRT || status.CoreDump() || !strings.HasPrefix(string(output), kind+": ") {
			t.Errorf("%s: got %v, want SIGABRT without a core dump, and the cause\n%.300s", kind, err, output)
		}
	}
}
