package cli

import (
	"io"
	"log/slog"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/tracing"
)

// LogFlags are the flags for the log of a node or a proxy.
type LogFlags struct {
	level, format Choice

	minLevel slog.LevelVar
}

// AddTo adds --log-level with a default level, and --log-format.
func (l *LogFlags) AddTo(flags *pflag.FlagSet, level string) {
	l.level = Choice{Value: level, Allowed: []string{"debug", "info", "warn", "error"}}
	l.format = Choice{Value: "text", Allowed: []string{"text", "json"}}
	flags.Var(&l.level, "log-level", "minimum log level")
	flags.Var(&l.format, "log-format", "log output format")
}

// NewLogger returns a logger with the level and the format of the flags.
func (l *LogFlags) NewLogger(w io.Writer) *slog.Logger {
	if err := l.minLevel.UnmarshalText([]byte(l.level.Value)); err != nil {
		panic(err) // The flag allows only valid levels.
	}
	return tracing.WithTraceID(slog.New(l.newHandler(w)))
}

func (l *LogFlags) newHandler(w io.Writer) slog.Handler {
	options := &slog.HandlerOptions{Level: &l.minLevel}
	if l.format.Value == "json" {
		return slog.NewJSONHandler(escape.Writer{Writer: w}, options)
	}
	return slog.NewTextHandler(w, options)
}

// ReportLost is a [nonblocking.LossReport] in the format of the log.
// The report has the level error, because the lost lines may have been errors.
func (l *LogFlags) ReportLost(w io.Writer, lines int) {
	slog.New(l.newHandler(w)).Error("failed to write log lines", "lines", lines)
}

// MuteErrors turns the log off if --log-level is error. With a lower level, it changes nothing.
func (l *LogFlags) MuteErrors() {
	if l.minLevel.Level() == slog.LevelError {
		l.minLevel.Set(slog.LevelError + 1)
	}
}
