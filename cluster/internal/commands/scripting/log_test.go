package scripting

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/scripts/harness/virtualtime"
)

// lineCounter counts the messages of scripts, and those that are reported as dropped.
type lineCounter struct {
	slog.Handler
	written, dropped atomic.Int64
}

func (*lineCounter) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }

func (c *lineCounter) Handle(_ context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if a.Key == "messages" {
			c.dropped.Add(a.Value.Int64())
		} else {
			c.written.Add(1)
		}
	}
	return nil
}

func TestScriptLogIsLimitedPerScriptAndPerSecond(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		lines := new(lineCounter)
		s := New(config.Scripts{}, func() int64 { return 0 }, slog.New(lines), nil, nil)
		const (
			script    = `for i = 1, 1000 do redis.log(redis.LOG_DEBUG, 'hidden') redis.log(redis.LOG_NOTICE, ARGV[1]) end`
			lineBytes = 1 << 10
		)
		for _, tt := range []struct{ runs, want int64 }{{1, maxLogPerScript / lineBytes}, {5, maxLogPerWindow / lineBytes}} {
			for range tt.runs {
				s.Run(t.Context(), "", nil, "sha", script, nil, [][]byte{make([]byte, lineBytes-lineOverhead)})
			}
			time.Sleep(2 * logWindow)
			if written, dropped := lines.written.Swap(0), lines.dropped.Swap(0); written != tt.want || written+dropped != 1000*tt.runs {
				t.Errorf("%d runs: %d messages written and %d reported as dropped, want %d and the rest", tt.runs, written, dropped, tt.want)
			}
		}
	})
}
