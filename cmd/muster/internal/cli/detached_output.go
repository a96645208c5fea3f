package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/cmd/muster/internal/nonblocking"
	"github.com/musterhq/muster/internal/concurrent"
)

// DetachOutput lets a command continue when the reader of its output is slow or gone, for example
// while journald restarts. It is for commands whose purpose is not their output. All other commands
// exit quietly when their reader is gone, as is usual on Unix.
func (p *Program) DetachOutput(reportLost nonblocking.LossReport) {
	if _, isDetached := p.Stderr.(*nonblocking.Writer); isDetached {
		return
	}
	// By default, a write to a closed pipe terminates the process.
	// The signal is caught instead of ignored: if it were ignored, child processes would ignore it,
	// too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	p.Stdout = nonblocking.NewWriter(p.Stdout, reportLost)
	p.Stderr = nonblocking.NewWriter(p.Stderr, reportLost)
}

// flushOutput waits until detached output is written, but not for a reader that does not keep up.
func (p *Program) flushOutput() {
	for _, w := range []io.Writer{p.Stdout, p.Stderr} {
		if d, ok := w.(*nonblocking.Writer); ok {
			d.Flush()
		}
	}
}

// ReportLostLines is a [nonblocking.LossReport] for commands that print plain text.
func ReportLostLines(w io.Writer, lines int) {
	fmt.Fprintf(w, "muster: failed to write %s of output\n", CountOf(lines, "line"))
}

// WithPipeClosed returns a context that also ends when the other end of a pipe is closed. Without it,
// 'muster watch payments | head -1' would run until the next change.
func WithPipeClosed(ctx context.Context, pipe io.Writer) (closed context.Context, stop func()) {
	closed, cancel := context.WithCancel(ctx)
	file, ok := pipe.(*os.File)
	if !ok {
		return closed, cancel
	}
	return closed, concurrent.Start(closed, func(ctx context.Context) {
		defer cancel()
		for concurrent.Sleep(ctx, 500*time.Millisecond) {
			// Linux reports POLLERR. macOS reports POLLHUP, and only if an event is requested.
			files := []unix.PollFd{{Fd: int32(file.Fd()), Events: unix.POLLOUT}}
			if _, err := unix.Poll(files, 0); err == nil && files[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0 {
				return
			}
		}
	})
}
