// Package audit logs changes to tokens, access rules and cluster membership. These records are
// always written, regardless of the configured log level.
package audit

import (
	"bytes"
	"context"
	"log/slog"
	"time"

	"github.com/musterhq/muster/api/fault"
)

// Log logs a change that has ended with err, unless the change has certainly failed. A change with
// an unknown outcome is logged, because a caller could otherwise hide it by closing its connection
// early. The logger must have no rate limit.
func Log(log *slog.Logger, level slog.Level, err error, message string, args ...any) {
	if fault.IsUnknown(err) {
		args = append(args, "outcome", "unknown", "error", err)
	} else if err != nil {
		return
	}

	record := slog.NewRecord(time.Now(), level, message, 0)
	record.Add(append(args, "audit", true)...)
	// Unlike the logger, its handler does not check the level.
	_ = log.Handler().Handle(context.Background(), record)
}

// IsLine reports whether [Log] has written a line, as text or JSON.
// A logged value can't imitate the end of an audit line, because the logger would quote it.
func IsLine(line []byte) bool {
	return bytes.HasSuffix(line, []byte(" audit=true\n")) ||
		bytes.HasSuffix(line, []byte(`,"audit":true}`+"\n"))
}
