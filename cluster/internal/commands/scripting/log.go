package scripting

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// Limits on the messages of redis.log, in bytes. A message counts as its length plus lineOverhead.
const (
	maxLogPerScript = 64 << 10
	maxLogPerWindow = 128 << 10 // for all scripts of a node
	logWindow       = time.Second
	lineOverhead    = 128
)

// scriptLevels maps the levels of redis.log to slog levels.
var scriptLevels = [...]slog.Level{slog.LevelDebug, slog.LevelDebug, slog.LevelInfo, slog.LevelWarn}

// scriptLog writes the messages of redis.log to the node's log, and counts those that exceed a limit.
type scriptLog struct {
	log *slog.Logger

	mu      sync.Mutex
	began   time.Time // the start of the window
	written int       // bytes in the window
	dropped int64     // messages since the last report, which is scheduled while this is not 0
}

// write logs a message of a script that has logged *own bytes so far.
func (l *scriptLog) write(level int, message string, own *int) {
	ctx, at := context.Background(), scriptLevels[min(max(level, 0), len(scriptLevels)-1)]
	if !l.log.Enabled(ctx, at) {
		return
	}
	size := len(message) + lineOverhead
	*own += size
	if l.admit(size, *own <= maxLogPerScript) {
		l.log.Log(ctx, at, "script log message", "message", message)
	}
}

// admit reports whether a message may be written. allowed is false if its script has exceeded its own limit.
func (l *scriptLog) admit(size int, allowed bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); now.Sub(l.began) >= logWindow {
		l.began, l.written = now, 0
	}
	if allowed && l.written+size <= maxLogPerWindow {
		l.written += size
		return true
	}
	if l.dropped++; l.dropped == 1 {
		time.AfterFunc(logWindow, l.report)
	}
	return false
}

func (l *scriptLog) report() {
	l.mu.Lock()
	dropped := l.dropped
	l.dropped = 0
	l.mu.Unlock()
	l.log.Warn("dropped script log messages, because scripts call redis.log too often", "messages", dropped)
}
