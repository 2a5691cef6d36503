package main

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"phonond/cluster/config"
	"phonond/cmd/internal/logqueue"
)

// go-redis, which the console and the mirror use, would write to stderr directly. Their callers report its errors.
func init() { logging.Disable() }

// logLevel is the minimum level that is logged.
var logLevel slog.LevelVar

// setLevel sets logLevel from a validated configuration.
func setLevel(c config.Log) {
	var level slog.Level
	if level.UnmarshalText([]byte(c.Level)) == nil {
		logLevel.Set(level)
	}
}

func logger(c config.Log, w io.Writer) *slog.Logger {
	setLevel(c)
	return slog.New(logHandler(c.Format, w))
}

func logHandler(format string, w io.Writer) slog.Handler {
	opts := &slog.HandlerOptions{Level: &logLevel}
	if format == "json" {
		return slog.NewJSONHandler(w, opts)
	}
	return slog.NewTextHandler(w, opts)
}

// processLogger returns a logger that writes to q. It becomes the default one, which libraries fall back on.
func processLogger(c config.Log, q *logqueue.Queue) *slog.Logger {
	q.SetNotice(func(w io.Writer, dropped int64) {
		r := slog.NewRecord(time.Now(), slog.LevelWarn, "log lines were dropped, because the log's reader did not keep up", 0)
		r.Add("lines", dropped)
		_ = logHandler(c.Format, w).Handle(context.Background(), r) // at any log level; w is a buffer
	})
	log := logger(c, q)
	slog.SetDefault(log)
	return log
}
