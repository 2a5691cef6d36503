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

// raftLogger writes raft's log lines to a slog.Logger, at a lower level. What raft logs as
// information is for debugging raft, and most of its errors only say that another node is down.
// Package group reports the errors that end the node.
type raftLogger struct {
	hclog.Logger // the methods of this large interface that are not below; they log nothing
	log          *slog.Logger
	name         string
	over         context.Context // after its end all lines are for debugging: connections break because the group stops
	errors       *repeats
}

// repeatEvery is how often an error that stays is logged. Raft tries to reach a node that is down several
// times a second, for each group, and reports each attempt.
const repeatEvery = time.Minute

// repeats knows when errors were logged, by their texts and the replicas that they are about.
type repeats struct {
	mu   sync.Mutex
	last map[string]time.Time
}

// due reports whether to log an error now.
func (r *repeats) due(msg string, args []any) bool {
	for i := 0; i+1 < len(args); i += 2 {
		if args[i] == "peer" || args[i] == "target" {
			msg += fmt.Sprint(" ", args[i+1])
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if last, known := r.last[msg]; known && now.Sub(last) < repeatEvery {
		return false
	}
	maps.DeleteFunc(r.last, func(_ string, last time.Time) bool { return now.Sub(last) >= repeatEvery })
	r.last[msg] = now
	return true
}

func NewLogger(over context.Context, l *slog.Logger) hclog.Logger {
	return &raftLogger{Logger: hclog.NewNullLogger(), log: l.With("from", "raft"), over: over, errors: &repeats{last: map[string]time.Time{}}}
}

func (r *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	switch level {
	case hclog.Warn:
		to = slog.LevelInfo
	case hclog.Error:
		if r.errors.due(msg, args) {
			to = slog.LevelWarn
		}
	}
	if r.over.Err() != nil {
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
	return &raftLogger{Logger: r.Logger, log: r.log.With(args...), name: r.name, over: r.over, errors: r.errors}
}
func (r *raftLogger) Named(name string) hclog.Logger      { return r.With("part", name) }
func (r *raftLogger) ResetNamed(name string) hclog.Logger { return r.With("part", name) }
func (r *raftLogger) Name() string                        { return r.name }

func (r *raftLogger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return slog.NewLogLogger(r.log.Handler(), slog.LevelDebug)
}
func (r *raftLogger) StandardWriter(o *hclog.StandardLoggerOptions) io.Writer {
	return r.StandardLogger(o).Writer()
}
