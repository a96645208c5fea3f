package consensus

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
)

// raftLogger returns a logger for hashicorp/raft that writes to slog.
func raftLogger(to *slog.Logger) hclog.Logger {
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Off}) // Sinks get all levels.
	logger.RegisterSink(slogSink{to})
	return logger
}

// slogSink is a [hclog.SinkAdapter].
type slogSink struct{ to *slog.Logger }

func (s slogSink) Accept(_ string, level hclog.Level, message string, args ...any) {
	for i, arg := range args {
		if format, ok := arg.(hclog.Format); ok {
			args[i] = fmt.Sprintf(fmt.Sprint(format[0]), format[1:]...)
		}
	}
	s.to.Log(context.Background(), slogLevel(level, message), message, args...)
}

// normalRaftMessages are the beginnings of warnings and errors that Raft logs while nodes start, stop, join and elect a leader,
// some of them several times a second. This package logs unreachable nodes and elections once.
var normalRaftMessages = []string{
	"failed to get previous log", // The commit notifier was faster than the entry.
	"previous log term mis-match",
	"clearing log suffix",
	"appendEntries rejected, sending older logs",
	"failed to appendEntries to",
	"failed to heartbeat to",
	"failed to contact", // but not "failed to contact quorum of nodes"
	"failed to pipeline appendEntries",
	"failed to start pipeline replication to",
	"failed to decode incoming command", // The connection was closed.
	"failed to flush response",
	"failed to make requestVote RPC",
	"Election timeout reached",
	"heartbeat timeout reached",
	"no known peers, aborting election",
	"not part of stable configuration, aborting election",
	"rejecting pre-vote request",
	"rejecting vote request",
	"duplicate requestVote from",
	"new leader elected, stepping down",
	"peer has newer term, stopping replication",

	// From autopilot, when a leadership ends or a node is removed. It tries again.
	"failed to add raft voting peer",
	"Error when computing next state",
	"Failed to reconcile current state with the desired state",
}

func isNormalRaftMessage(message string) bool {
	return message != "failed to contact quorum of nodes, stepping down" &&
		slices.ContainsFunc(normalRaftMessages, func(start string) bool { return strings.HasPrefix(message, start) })
}

func slogLevel(level hclog.Level, message string) slog.Level {
	switch {
	case isNormalRaftMessage(message):
		return slog.LevelDebug
	case level == hclog.Error:
		return slog.LevelError
	case level == hclog.Warn:
		return slog.LevelWarn
	default: // Raft logs each step of an election at the level info.
		return slog.LevelDebug
	}
}

// gossipLogger returns a logger for memberlist that writes to slog.
func gossipLogger(g *gossip) *log.Logger {
	return log.New(gossipWriter{g}, "", 0)
}

// gossipWriter receives lines such as "[WARN] memberlist: was able to reach ...".
type gossipWriter struct{ g *gossip }

// repeatedGossipMessages are warnings and errors that memberlist repeats while a node is down, restarts or has moved. This package
// logs unreachable nodes, blocked packets and other clusters once.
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
		level, message = "", level
	}
	if n, ok := w.g.blockedNode(message); ok {
		w.g.udp.update(n.RaftID, fmt.Sprintf("%s (%s)", n.Name, n.GossipAddr))
	}
	isRepeated := slices.ContainsFunc(repeatedGossipMessages, func(text string) bool { return strings.Contains(message, text) })
	to := slog.LevelDebug
	if !isRepeated && (level == "[ERR]" || level == "[WARN]") {
		to = slog.LevelWarn
	}
	if ctx := context.Background(); w.g.log.Enabled(ctx, to) {
		w.g.libraryLog.Log(ctx, to, w.g.withNames(message))
	}
	return len(line), nil
}
