package storage

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// raftLogger forwards raft's log lines to a slog.Logger, one level lower. Raft's info lines are only useful for
// debugging raft, and most of its errors just mean that a peer is down. Package group reports the fatal errors.
type raftLogger struct {
	hclog.Logger // a null logger that supplies the remaining methods
	log          *slog.Logger
	// Once it is done, all lines are logged at debug level, since shutdown breaks connections.
	ctx    context.Context
	errors *errorLimiter
}

// errorLogInterval is how often a persistent error is logged. Raft reports every attempt to reach a dead peer,
// several times per second and group.
const errorLogInterval = time.Minute

// errorLimiter rate-limits errors by message and peer.
type errorLimiter struct {
	mu   sync.Mutex
	last map[string]time.Time
}

// allow reports whether the error should be logged, and if so records the time.
func (r *errorLimiter) allow(msg string, args []any) bool {
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] == "peer" || args[i] == "target" {
			msg += fmt.Sprint(" ", args[i+1])
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if last, known := r.last[msg]; known && now.Sub(last) < errorLogInterval {
		return false
	}
	maps.DeleteFunc(r.last, func(_ string, last time.Time) bool { return now.Sub(last) >= errorLogInterval })
	r.last[msg] = now
	return true
}

// NewLogger returns a logger for the Raft libraries that writes to l. Once ctx is done, it logs only at debug level.
func NewLogger(ctx context.Context, l *slog.Logger) hclog.Logger {
	return &raftLogger{
		Logger: hclog.NewNullLogger(),
		log:    l.With("from", "raft"),
		ctx:    ctx,
		errors: &errorLimiter{last: map[string]time.Time{}},
	}
}

func (r *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	switch level {
	case hclog.Warn:
		to = slog.LevelInfo
	case hclog.Error:
		if r.errors.allow(msg, args) {
			to = slog.LevelWarn
		}
	}
	if r.ctx.Err() != nil {
		to = slog.LevelDebug
	}
	r.log.Log(context.Background(), to, msg, args...)
}

func (r *raftLogger) Trace(msg string, args ...any) {}
func (r *raftLogger) Debug(msg string, args ...any) { r.Log(hclog.Debug, msg, args...) }
func (r *raftLogger) Info(msg string, args ...any)  { r.Log(hclog.Info, msg, args...) }
func (r *raftLogger) Warn(msg string, args ...any)  { r.Log(hclog.Warn, msg, args...) }
func (r *raftLogger) Error(msg string, args ...any) { r.Log(hclog.Error, msg, args...) }

func (r *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{Logger: r.Logger, log: r.log.With(args...), ctx: r.ctx, errors: r.errors}
}
func (r *raftLogger) Named(name string) hclog.Logger      { return r.With("part", name) }
func (r *raftLogger) ResetNamed(name string) hclog.Logger { return r.With("part", name) }

func (r *raftLogger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return slog.NewLogLogger(r.log.Handler(), slog.LevelDebug)
}
func (r *raftLogger) StandardWriter(o *hclog.StandardLoggerOptions) io.Writer {
	return r.StandardLogger(o).Writer()
}
