// Package audit logs the changes of tokens, access rules and the membership, whatever the level of the logger is.
package audit

import (
	"bytes"
	"context"
	"log/slog"
	"time"

	"github.com/musterhq/muster/api/fault"
)

// Log logs a change that has ended with err, unless it has certainly failed. An unknown outcome is logged, because a
// caller could otherwise hide a change by closing its connection early. The logger must have no rate limit.
func Log(log *slog.Logger, level slog.Level, err error, message string, args ...any) {
	if fault.IsUnknown(err) {
		args = append(args, "outcome", "unknown", "error", err)
	} else if err != nil {
		return
	}
	record := slog.NewRecord(time.Now(), level, message, 0)
	record.Add(append(args, "audit", true)...)
	_ = log.Handler().Handle(context.Background(), record) // Unlike the logger, this does not check the level.
}

// IsLine reports whether [Log] has written a line, as text or JSON.
// No value can imitate these endings, because it would be quoted.
func IsLine(line []byte) bool {
	return bytes.HasSuffix(line, []byte(" audit=true\n")) || bytes.HasSuffix(line, []byte(`,"audit":true}`+"\n"))
}
