package process

import (
	"context"
	"io"
	"os"
	"os/exec"
	"syscall"
)

// witnessScript echoes its input until SIGINT or SIGQUIT terminates it. It survives the other
// signals that a terminal or a shell sends to a job.
const witnessScript = `ulimit -c 0; trap '' HUP TERM TSTP TTIN TTOU USR1 USR2; exec cat`

// interruptWitness distinguishes Ctrl-C from 'kill -INT'. A terminal sends SIGINT to the whole
// process group, so the child has received it already, and many applications skip their graceful
// shutdown after a second one. A SIGINT that was sent only to this process must be forwarded. The
// same goes for Ctrl-\ and SIGQUIT.
//
// Go does not expose the sender of a signal. So a small process in the same group acts as a
// witness: if it has been terminated, the signal went to the whole group.
//
// The zero value has no witness, and attributes every signal to kill. It is not safe for concurrent
// use.
type interruptWitness struct {
	environment []string // that of the application, which can read it

	command *exec.Cmd // nil if no witness runs
	input   io.Writer
	output  io.Reader
}

// hasTerminal reports whether this process has a controlling terminal.
func hasTerminal() bool {
	terminal, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	_ = terminal.Close()
	return true
}

// start starts a witness, unless the system has no shell.
func (w *interruptWitness) start(ctx context.Context) {
	var err error
	command := exec.CommandContext(context.WithoutCancel(ctx), "/bin/sh", "-c", witnessScript)
	command.Env = w.environment
	if w.input, err = command.StdinPipe(); err != nil {
		return
	}
	if w.output, err = command.StdoutPipe(); err != nil {
		return
	}
	if command.Start() != nil {
		return
	}
	w.command = command
	if !w.isAlive() {
		w.stop()
	}
}

// groupWasInterrupted reports whether the process group has received SIGINT or SIGQUIT since the
// previous call.
func (w *interruptWitness) groupWasInterrupted(ctx context.Context) bool {
	if w.command == nil || w.isAlive() {
		return false
	}
	w.stop()
	w.start(ctx)
	return true
}

// isAlive waits for an echo. A process with a pending fatal signal sends none, even if it has not
// exited yet.
func (w *interruptWitness) isAlive() bool {
	_ = w.command.Process.Signal(syscall.SIGCONT) // A stopped witness would never respond.
	line := []byte{'\n'}
	if _, err := w.input.Write(line); err != nil {
		return false
	}
	_, err := w.output.Read(line)
	return err == nil
}

func (w *interruptWitness) stop() {
	if w.command == nil {
		return
	}
	_ = w.command.Process.Kill()
	_ = w.command.Wait() // It also closes the pipes.
	w.command = nil
}
