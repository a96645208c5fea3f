// Package nonblocking provides a non-blocking writer for process output, so that a slow or
// disconnected reader cannot stall the process.
package nonblocking

import (
	"bytes"
	"io"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster/audit"
)

const (
	// maxPendingOutput limits the output in bytes that waits for a slow reader.
	maxPendingOutput = 1 << 20

	// auditFactor multiplies maxPendingOutput for lines of the audit log, so that a flood of other
	// lines leaves room for them.
	auditFactor = 8

	// outputTimeout is how long a write waits for the reader. Without this wait, a panic could
	// terminate the process before the lines that explain the panic are written.
	outputTimeout = 10 * time.Millisecond

	// flushTimeout is how long the process waits for the reader before it exits.
	flushTimeout = time.Second
)

// LossReport writes to w that lines of the output were lost.
type LossReport func(w io.Writer, lines int)

// Writer writes to a file whose reader can neither block nor fail the writes. It drops output while
// too much is pending or the reader is gone, and reports the loss when the reader is back. It is
// safe for concurrent use.
type Writer struct {
	file       io.Writer
	reportLost LossReport

	mu        sync.Mutex
	pending   []byte
	lost      int           // lines that were dropped and not reported yet
	done      chan struct{} // closed when writePending returns; nil if it does not run
	busySince time.Time     // when writePending was started
}

// NewWriter returns a writer for a file.
func NewWriter(file io.Writer, reportLost LossReport) *Writer {
	return &Writer{file: file, reportLost: reportLost}
}

// Write queues text, or drops it if too much is pending.
// It waits at most outputTimeout, and returns no errors.
func (w *Writer) Write(text []byte) (int, error) {
	limit := maxPendingOutput
	if audit.IsLine(text) {
		limit *= auditFactor
	}

	w.mu.Lock()
	if len(w.pending)+len(text) > limit {
		w.lost += lineCount(text)
		w.mu.Unlock()
		return len(text), nil
	}
	w.pending = append(w.pending, text...)
	if w.done == nil {
		w.done = make(chan struct{})
		w.busySince = time.Now()
		go w.writePending()
	}
	done := w.done
	timeout := outputTimeout - time.Since(w.busySince)
	w.mu.Unlock()

	if timeout > 0 {
		select {
		case <-done:
		case <-time.After(timeout):
		}
	}
	return len(text), nil
}

// writePending writes until nothing is pending or a write fails.
// After a failure, the next Write starts it again.
func (w *Writer) writePending() {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() {
		close(w.done)
		w.done = nil
	}()
	for len(w.pending) > 0 || w.lost > 0 {
		text := w.pending
		lost := w.lost
		w.pending = nil
		w.lost = 0
		w.mu.Unlock()

		output := bytes.NewBuffer(text)
		if lost > 0 {
			w.reportLost(output, lost)
		}
		_, err := w.file.Write(output.Bytes())

		w.mu.Lock()
		if err != nil {
			w.lost += lost + lineCount(text)
			return
		}
	}
}

// Flush waits up to a second until the pending output is written.
func (w *Writer) Flush() {
	w.mu.Lock()
	done := w.done
	w.mu.Unlock()
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-time.After(flushTimeout):
	}
}

func lineCount(text []byte) int { return bytes.Count(text, []byte("\n")) }
