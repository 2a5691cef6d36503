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

// maxDenials is how many denied calls of one user are recorded in each period of [Every]. Further ones are only counted: they need
// no right, so any client could fill the log with them.
const maxDenials = 20

// Audit writes the audit log of a node: to its log, and to its history.
type Audit struct {
	Log     *slog.Logger
	History *Recorder

	mu      sync.Mutex
	denials map[string]int // in this period, by user
}

// Record records a call. It is safe for concurrent use.
func (a *Audit) Record(e redisproto.AuditEntry) {
	if e.Outcome == redisproto.AuditDenied && !a.admit(e.User) {
		return
	}
	attrs := []any{"user", e.User, "client", e.Client, "command", e.Command, "db", e.DB, "outcome", e.Outcome}
	// What has to tell the whole story: readers of released versions do not know the other fields.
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

// admit counts a denied call, and reports whether it is recorded.
func (a *Audit) admit(user string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.denials == nil {
		a.denials = map[string]int{}
	}
	a.denials[user]++
	return a.denials[user] <= maxDenials
}

// write bypasses the level of the log, or CONFIG SET loglevel would turn the audit log off.
func (a *Audit) write(e Event, attrs ...any) {
	line := slog.NewRecord(time.Now(), slog.LevelInfo, "audit", 0)
	line.Add(attrs...)
	_ = a.Log.Handler().Handle(context.Background(), line) // there is no other place to report an error of the log
	e.At = line.Time.UnixMilli()
	a.History.tellAudit(e)
}

// Run ends each period, until ctx ends.
func (a *Audit) Run(ctx context.Context) {
	period := time.NewTicker(Every)
	defer period.Stop()
	for ctx.Err() == nil {
		select {
		case <-period.C:
		case <-ctx.Done():
		}
		a.endPeriod()
	}
}

// endPeriod records how many denied calls were left out.
func (a *Audit) endPeriod() {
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

// tellAudit notes an entry of the audit log. If there are too many, it drops the oldest call of the most frequent command of the
// most active user, whose denied calls count separately. So a flood displaces only itself.
func (r *Recorder) tellAudit(e Event) {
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

// firstOfLargest returns the index of the first event of the largest class. class returns false for an event that does not count.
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
