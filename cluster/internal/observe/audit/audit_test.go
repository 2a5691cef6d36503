package audit

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/observe/history"
	"phonond/redisproto"
)

// The test also checks that audit entries are logged regardless of the log level.
func TestOneUsersAuditFloodDoesNotEvictOtherEntries(t *testing.T) {
	var log strings.Builder
	a := Trail{Log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError + 4})), History: new(history.Recorder)}
	record := func(times int, user, name, outcome string) {
		for range times {
			a.Record(redisproto.AuditEntry{User: user, Name: name, Command: name, Outcome: outcome})
		}
	}
	a.History.AddEvent(history.Event{At: time.Now().UnixMilli(), What: "started"})
	record(1, "root", "flushall", redisproto.AuditOK)
	record(1, "tests", "swapdb", redisproto.AuditOK)
	record(2*history.MaxEvents, "tests", "flushdb", redisproto.AuditOK)
	record(1000, "guest", "flushall", redisproto.AuditDenied)
	record(1, "app", "flushall", redisproto.AuditDenied)
	a.flushDenials()
	record(1, "guest", "swapdb", redisproto.AuditDenied)

	events, kept := a.History.Since(0).Events, map[string]int{}
	for _, e := range events {
		kept[e.Who+" "+e.What]++
	}
	for event, want := range map[string]int{
		" started": 1, "root flushall": 1, "tests swapdb": 1, "app flushall (denied)": 1,
		"guest flushall (denied)": maxDenials, "guest 980 more commands (denied)": 1, "guest swapdb (denied)": 1,
	} {
		if kept[event] != want {
			t.Errorf("%q is kept %d times, want %d", event, kept[event], want)
		}
	}
	if len(events) != history.MaxEvents+1 {
		t.Errorf("%d events are kept, want history.MaxEvents+1", len(events))
	}
	for text, want := range map[string]int{"command=flushdb": 2 * history.MaxEvents, "user=guest": maxDenials + 2, "suppressed=980": 1} {
		if n := strings.Count(log.String(), text); n != want {
			t.Errorf("the log has %s %d times, want %d", text, n, want)
		}
	}
}
