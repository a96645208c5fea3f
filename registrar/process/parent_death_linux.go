package process

import (
	"os/exec"
	"syscall"
)

// killWithThread makes the kernel kill the child when the thread that starts it ends, which includes
// every way in which this process can end. An orphaned application would keep its port, so no
// supervisor could start it again.
//
// The signal is SIGKILL, because supervisors send that to this process precisely when the application
// has not reacted to SIGTERM. It does not reach the application's own children, and the kernel drops the
// setting if the application changes its user; see PR_SET_PDEATHSIG in prctl(2).
func killWithThread(command *exec.Cmd) {
	if command.SysProcAttr == nil {
		command.SysProcAttr = new(syscall.SysProcAttr)
	}
	command.SysProcAttr.Pdeathsig = syscall.SIGKILL
}
