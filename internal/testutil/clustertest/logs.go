package clustertest

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

// Logs records log lines.
type Logs struct {
	mu       sync.Mutex
	recorded []string
	mark     int // the number of lines that were recorded before the last call of Mark
}

// Logger returns a logger that writes here at all levels.
func (l *Logs) Logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (l *Logs) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recorded = append(l.recorded, string(line))
	return len(line), nil
}

// Lines returns the recorded lines that contain a string.
func (l *Logs) Lines(text string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return linesContaining(l.recorded, text)
}

// Mark sets the point at which [Logs.LinesSinceMark] begins. A test calls it after its setup, whose
// logs vary: any number of nodes may take part in the first election of a cluster.
func (l *Logs) Mark() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mark = len(l.recorded)
}

// LinesSinceMark is like [Logs.Lines], but ignores the lines recorded before [Logs.Mark].
func (l *Logs) LinesSinceMark(text string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return linesContaining(l.recorded[l.mark:], text)
}

func linesContaining(lines []string, text string) []string {
	var found []string
	for _, line := range lines {
		if strings.Contains(line, text) {
			found = append(found, line)
		}
	}
	return found
}

// WaitFor waits for a line that contains a string.
func (l *Logs) WaitFor(t *testing.T, text string) {
	t.Helper()
	testutil.Eventually(t, 30*time.Second, func() error {
		if len(l.Lines(text)) == 0 {
			return fmt.Errorf("no log line contains %q", text)
		}
		return nil
	})
}
