package gossip

import (
	"context"
	"log"
	"log/slog"
	"slices"
	"strings"
)

// gossipLogger returns a logger for memberlist that writes to slog.
func gossipLogger(g *Gossip) *log.Logger {
	return log.New(gossipWriter{g}, "", 0)
}

// gossipWriter receives lines such as "[WARN] memberlist: was able to reach ...".
type gossipWriter struct{ g *Gossip }

// repeatedGossipMessages are warnings and errors that memberlist repeats while a node is down,
// restarts or has moved. They get the level debug, because Muster itself logs unreachable nodes,
// blocked packets and other clusters once.
var repeatedGossipMessages = []string{
	"Got ping for unexpected node",
	"Failed fallback TCP ping",
	"Push/Pull with",
	"Failed to send",
	"Refuting a",
	"Was able to connect to",
	"Conflicting address for",
	errNotMember.Error(),
}

func (w gossipWriter) Write(line []byte) (int, error) {
	level, message, found := strings.Cut(strings.TrimSpace(string(line)), " memberlist: ")
	if !found {
		message = level
		level = ""
	}

	isRepeated := slices.ContainsFunc(repeatedGossipMessages, func(text string) bool {
		return strings.Contains(message, text)
	})
	isProblem := level == "[ERR]" || level == "[WARN]"
	to := slog.LevelDebug
	if isProblem && !isRepeated {
		to = slog.LevelWarn
	}
	if ctx := context.Background(); w.g.log.Enabled(ctx, to) {
		w.g.libraryLog.Log(ctx, to, w.g.withNames(message)) //nolint:sloglint // The message comes from memberlist.
	}
	return len(line), nil
}
