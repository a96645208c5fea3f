package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/audit"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/cmd/muster/internal/nonblocking"
	"github.com/musterhq/muster/server"
)

// stalledWriter is a pipe whose reader stands still until resume is closed.
type stalledWriter struct {
	stalled chan struct{} // receives a value for each write
	resume  chan struct{}
	buffer
}

func newStalledWriter() *stalledWriter {
	return &stalledWriter{stalled: make(chan struct{}, 10), resume: make(chan struct{})}
}

func (w *stalledWriter) Write(text []byte) (int, error) {
	w.stalled <- struct{}{}
	<-w.resume
	return w.buffer.Write(text)
}

func TestDetachedWriterDropsLinesOfSlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := newStalledWriter()
		d := nonblocking.NewWriter(file, cli.ReportLostLines)
		line := strings.Repeat("x", 1023) + "\n"
		start := time.Now()
		for range 2000 {
			if _, err := io.WriteString(d, line); err != nil {
				t.Fatal(err)
			}
		}
		d.Flush()
		if took, want := time.Since(start), 10*time.Millisecond+time.Second; took != want { // one write, and the flush
			t.Errorf("the reader has blocked the writes for %s, want %s", took, want)
		}
		close(file.resume)
		synctest.Wait()
		_, _ = io.WriteString(d, "next\n")
		got := file.String()
		written := strings.Count(got, line)
		if written < 1024 || !strings.HasSuffix(got,
			"muster: failed to write "+cli.CountOf(2000-written, "line")+" of output\nnext\n") {
			t.Errorf(
				"%d lines were written, and then %q, want at least 1024, the number of lost lines, and the next line",
				written, got[written*len(line):])
		}
	})
}

func TestDetachedWriterContinuesWithNewReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := &failingWriter{err: errors.New("broken pipe")}
		d := nonblocking.NewWriter(file, logFlags(t, "json").ReportLost)
		for range 3 {
			if _, err := io.WriteString(d, "lost\n"); err != nil {
				t.Fatal(err)
			}
		}
		file.err = nil
		_, _ = io.WriteString(d, "next\n")
		got := file.String()
		if !strings.HasPrefix(got, "next\n") ||
			!strings.HasSuffix(got, `"msg":"failed to write log lines","lines":3}`+"\n") {
			t.Errorf("got %q, want the next line and a report of 3 lost lines", got)
		}
	})
}

// logFlags returns the flags of a log in a format.
func logFlags(t *testing.T, format string) *cli.LogFlags {
	t.Helper()
	var log cli.LogFlags
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	log.AddTo(flags, "info")
	must(t, flags.Set("log-format", format))
	return &log
}

type failingWriter struct {
	err error
	bytes.Buffer
}

func (w *failingWriter) Write(text []byte) (int, error) {
	if w.err != nil {
		return 0, w.err
	}
	return w.Buffer.Write(text)
}

// Commands that run something must stop even if their output is not read.
//
// Slow: the commands wait in real time for their output to be flushed before they give up.
func TestCommandsStopWithStalledOutput(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	for _, line := range []string{
		serverLine(t), "dev --nodes 1 --http-port 0", registerAndKeep,
		"run web --port 8000 --addr 127.0.0.1:1 -- sh -c", // reports that the node does not respond
	} {
		args := strings.Fields(line)
		wait, exit := exitOnRequest(t)
		if args[0] == "run" {
			args = append(args, wait)
		}
		output := newStalledWriter()
		ctx, interrupt := context.WithCancel(t.Context())
		p := program{
			stdout: output, stderr: output, environ: environment(addr),
			startNode: func(_ context.Context, c server.Config) (nodeadmin.RunningServer, error) {
				c.Logger.Error("something to log")
				return newStubServer(), nil
			},
		}
		status := make(chan int, 1)
		go func() { status <- p.run(ctx, args) }()
		<-output.stalled
		interrupt()
		exit()
		select {
		case got := <-status:
			if got != exitOK {
				t.Errorf("%s: exit status %d, want 0", line, got)
			}
		case <-time.After(20 * time.Second):
			t.Errorf("%s does not stop", line)
		}
		close(output.resume)
	}
	waitForInstance(t, addr, "payments", "p1", false)
}

func TestFullOutputStillTakesAuditLines(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		synctest.Test(t, func(t *testing.T) {
			file := newStalledWriter()
			w := nonblocking.NewWriter(file, func(io.Writer, int) {})
			for range 2 { // The reader stalls at the first write, and the second fills the buffer.
				_, _ = w.Write(make([]byte, 1<<20))
			}
			log := logFlags(t, format).NewLogger(w)
			log.Info("dropped", "path", " audit=true")
			audit.Log(log, slog.LevelInfo, fault.ErrNoLeader, "failed")
			audit.Log(log, slog.LevelInfo, fault.Unknown(fault.ErrTimeout), "kept")
			close(file.resume)
			w.Flush()
			if got := strings.TrimLeft(file.String(), "\x00"); strings.Count(got, "\n") != 1 ||
				!strings.Contains(got, "kept") {
				t.Errorf("got %q, want only the change with an unknown outcome", got)
			}
		})
	}
}
