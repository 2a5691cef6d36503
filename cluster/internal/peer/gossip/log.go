package gossip

import (
	"context"
	"log"
	"log/slog"
	"strings"
)

// newLogger adapts a slog.Logger for memberlist.
func newLogger(to *slog.Logger) *log.Logger { return log.New(logWriter{to}, "", 0) }

type logWriter struct{ log *slog.Logger }

// Write logs one line of the form "[WARN] memberlist: text".
func (w logWriter) Write(line []byte) (int, error) {
	level, text := parseLogLine(string(line))
	w.log.Log(context.Background(), level, text)
	return len(line), nil
}

// parseLogLine returns the level and text of a memberlist log line. Errors become warnings, because they
// concern other nodes. Two noisy warnings become debug messages: pings for a previous incarnation, which follow
// every restart, and failed pings of a dead node.
func parseLogLine(line string) (slog.Level, string) {
	level := slog.LevelInfo
	line = strings.TrimSpace(line)
	if tag, rest, ok := strings.Cut(line, "] "); ok && strings.HasPrefix(tag, "[") {
		switch tag[1:] {
		case "DEBUG":
			level = slog.LevelDebug
		case "WARN", "ERR", "ERROR":
			level = slog.LevelWarn
		}
		line = rest
	}
	text := strings.TrimPrefix(line, "memberlist: ")
	if strings.HasPrefix(text, "Got ping for unexpected node") || strings.HasPrefix(text, "Failed fallback TCP ping") {
		level = slog.LevelDebug
	}
	return level, "gossip: " + text
}
