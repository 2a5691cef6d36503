package metrics

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"phonond/redisproto"
)

// maxDenials is how many denied commands per user are recorded in each [SampleInterval]. The rest are only
// counted: being denied takes no permission, so any client could otherwise flood the log.
const maxDenials = 20

// Audit writes a node's audit entries to its log and its history.
type Audit struct {
	Log     *slog.Logger
	History *Recorder

	mu      sync.Mutex
	denials map[string]int // denied commands in the current interval, by user
}

// Record records an audited command. It is safe for concurrent use.
func (a *Audit) Record(e redisproto.AuditEntry) {
	if e.Outcome == redisproto.AuditDenied && !a.admit(e.User) {
		return
	}
	attrs := []any{"user", e.User, "client", e.Client, "command", e.Command, "db", e.DB, "outcome", e.Outcome}
	// Describe the whole entry in Event.What, because older releases ignore the other fields.
	what := e.Command
	if e.DB != 0 {
		what += fmt.Sprintf(" (database %d)", e.DB)
	}
	if e.Within != "" {
		attrs = append(attrs, "within", e.Within)
		what += " (in " + e.Within + ")"
	}
	if e.Outcome != redisproto.AuditOK {
		what += " (" + e.Outcome + ")"
	}
	a.write(Event{What: what, Who: e.User, Client: e.Client, Outcome: e.Outcome, command: e.Name}, attrs...)
}

// admit counts a denied command, and reports whether to record it.
func (a *Audit) admit(user string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.denials == nil {
		a.denials = map[string]int{}
	}
	a.denials[user]++
	return a.denials[user] <= maxDenials
}

// write bypasses the log level, so that CONFIG SET loglevel cannot turn off auditing.
func (a *Audit) write(e Event, attrs ...any) {
	line := slog.NewRecord(time.Now(), slog.LevelInfo, "audit", 0)
	line.Add(attrs...)
	_ = a.Log.Handler().Handle(context.Background(), line) // there is nowhere else to report a logging error
	e.At = line.Time.UnixMilli()
	a.History.addAudit(e)
}

// Run flushes the denial counts once per [SampleInterval], until ctx is done.
func (a *Audit) Run(ctx context.Context) {
	period := time.NewTicker(SampleInterval)
	defer period.Stop()
	for ctx.Err() == nil {
		select {
		case <-period.C:
		case <-ctx.Done():
		}
		a.flushDenials()
	}
}

// flushDenials records how many denied commands were suppressed, and resets the counts.
func (a *Audit) flushDenials() {
	a.mu.Lock()
	denials := a.denials
	a.denials = nil
	a.mu.Unlock()
	for _, user := range slices.Sorted(maps.Keys(denials)) {
		if n := denials[user] - maxDenials; n > 0 {
			a.write(Event{What: fmt.Sprintf("%d more commands (denied)", n), Who: user, Outcome: redisproto.AuditDenied},
				"user", user, "outcome", redisproto.AuditDenied, "suppressed", n)
		}
	}
}

// addAudit adds an audit entry to the history. A full history evicts the oldest entry of the busiest user's
// most frequent command; a user's denied commands count as a separate user. So a flood of commands evicts only
// its own entries.
func (r *Recorder) addAudit(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	expired := e.At - time.Hour.Milliseconds()
	r.audit = append(slices.DeleteFunc(r.audit, func(old Event) bool { return old.At < expired }), e)
	if len(r.audit) <= maxEvents {
		return
	}
	type source struct {
		user   string
		denied bool
	}
	sourceOf := func(e *Event) source { return source{e.Who, e.Outcome == redisproto.AuditDenied} }
	busiest := sourceOf(&r.audit[firstOfLargest(r.audit, func(e *Event) (source, bool) { return sourceOf(e), true })])
	i := firstOfLargest(r.audit, func(e *Event) ([2]string, bool) { return [2]string{e.command, e.Outcome}, sourceOf(e) == busiest })
	r.audit = slices.Delete(r.audit, i, i+1)
}

// firstOfLargest returns the index of the first event in the largest class. class returns false for events to
// ignore.
func firstOfLargest[K comparable](events []Event, class func(*Event) (K, bool)) (first int) {
	sizes, largest := map[K]int{}, 0
	for i := len(events) - 1; i >= 0; i-- {
		if k, ok := class(&events[i]); ok {
			if sizes[k]++; sizes[k] >= largest {
				first, largest = i, sizes[k]
			}
		}
	}
	return first
}
