package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/audit"
)

const (
	// maxPendingOutput limits the output in bytes that waits for a slow reader.
	maxPendingOutput = 1 << 20

	// outputTimeout is how long a write waits for the reader. Without it, a panic could terminate the process before the lines that
	// explain it are written.
	outputTimeout = 10 * time.Millisecond

	// flushTimeout is how long the process waits for the reader before it exits.
	flushTimeout = time.Second
)

// detachOutput lets a command continue when the reader of its output is slow or gone, for example while journald restarts. It is
// for commands whose purpose is not their output. The others exit quietly with their reader, as usual.
func (p *process) detachOutput(reportLost lossReport) {
	// By default, a write to a closed pipe terminates the process. If the signal were ignored, child processes would ignore it, too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	p.stdout = &nonblockingWriter{file: p.stdout, reportLost: reportLost}
	p.stderr = &nonblockingWriter{file: p.stderr, reportLost: reportLost}
}

// flushOutput waits until detached output is written, but not for a reader that does not keep up.
func (p *process) flushOutput() {
	for _, w := range []io.Writer{p.stdout, p.stderr} {
		if d, ok := w.(*nonblockingWriter); ok {
			d.flush()
		}
	}
}

// lossReport writes to w that lines of the output were lost.
type lossReport func(w io.Writer, lines int)

func reportLostLines(w io.Writer, lines int) {
	fmt.Fprintf(w, "muster: %s of output could not be written\n", countOf(lines, "line"))
}

// nonblockingWriter writes to a file whose reader can neither block nor fail the writes. It drops output while too much is pending
// or the reader is gone, and reports it when the reader is back. It is safe for concurrent use.
type nonblockingWriter struct {
	file       io.Writer
	reportLost lossReport

	mu        sync.Mutex
	pending   []byte
	lost      int           // lines that were dropped and not reported yet
	done      chan struct{} // closed when writePending returns; nil if it does not run
	busySince time.Time     // when writePending was started
}

// Write returns no errors.
func (d *nonblockingWriter) Write(text []byte) (int, error) {
	limit := maxPendingOutput
	if audit.IsLine(text) {
		limit *= 8 // A flood of other lines must leave room for these.
	}
	d.mu.Lock()
	if len(d.pending)+len(text) > limit {
		d.lost += lineCount(text)
		d.mu.Unlock()
		return len(text), nil
	}
	d.pending = append(d.pending, text...)
	if d.done == nil {
		d.done, d.busySince = make(chan struct{}), time.Now()
		go d.writePending()
	}
	done, timeout := d.done, outputTimeout-time.Since(d.busySince)
	d.mu.Unlock()
	if timeout > 0 {
		select {
		case <-done:
		case <-time.After(timeout):
		}
	}
	return len(text), nil
}

// writePending writes until nothing is pending or a write fails. The next output tries again.
func (d *nonblockingWriter) writePending() {
	d.mu.Lock()
	defer d.mu.Unlock()
	defer func() {
		close(d.done)
		d.done = nil
	}()
	for len(d.pending) > 0 || d.lost > 0 {
		text, lost := d.pending, d.lost
		d.pending, d.lost = nil, 0
		d.mu.Unlock()
		output := bytes.NewBuffer(text)
		if lost > 0 {
			d.reportLost(output, lost)
		}
		_, err := d.file.Write(output.Bytes())
		d.mu.Lock()
		if err != nil {
			d.lost += lost + lineCount(text)
			return
		}
	}
}

func (d *nonblockingWriter) flush() {
	d.mu.Lock()
	done := d.done
	d.mu.Unlock()
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-time.After(flushTimeout):
	}
}

func lineCount(text []byte) int { return bytes.Count(text, []byte("\n")) }
