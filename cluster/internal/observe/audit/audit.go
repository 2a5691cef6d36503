// Package audit writes the audit trail. The Redis server decides which commands are audited, and calls it.
// It never delays or rejects a command.
package audit

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/internal/observe/history"
	"phonond/redisproto"
)

// maxDenials is how many denied commands per user are recorded in each [history.SampleInterval]. The rest are only
// counted: being denied takes no permission, so any client could otherwise flood the log.
const maxDenials = 20

// Trail writes a node's audit entries to its log and its history.
type Trail struct {
	Log     *slog.Logger
	History *history.Recorder

	mu      sync.Mutex
	denials map[string]int // denied commands in the current interval, by user
}

// Record records an audited command. It is safe for concurrent use.
func (a *Trail) Record(e redisproto.AuditEntry) {
	if e.Outcome == redisproto.AuditDenied && !a.admit(e.User) {
		return
	}
	attrs := []any{"user", e.User, "client", e.Client, "command", e.Command, "db", e.DB, "outcome", e.Outcome}
	// Describe the whole entry in Event.What, which the console shows.
	what := e.Command
	if e.DB != 0 {
		what += fmt.Sprintf(" (database %d)", e.DB)
	}
	if e.Within != "" {
		attrs = append(attrs, "within", e.Within)
		what += " (in " + e.Within + ")"
	}
	a.write(history.Event{
		What:    withOutcome(what, e.Outcome),
		Who:     e.User,
		Client:  e.Client,
		Outcome: e.Outcome,
		Command: e.Name,
		Key:     e.Key,
	}, attrs...)
}

func withOutcome(what, outcome string) string {
	if outcome == redisproto.AuditOK {
		return what
	}
	return what + " (" + outcome + ")"
}

// suppressed is the Command of an event that counts the denials which were not recorded.
const suppressed = "(suppressed)"

// Viewer is a client that reads the history.
type Viewer interface {
	MaySeeAudited(redisproto.AuditEntry) bool
}

// Describe returns the text of an event for a client. If it is an audit entry whose arguments the client may not see,
// the text has only the command's name and outcome.
func Describe(e history.Event, to Viewer) string {
	entry := redisproto.AuditEntry{User: e.Who, Name: e.Command, Key: e.Key}
	if e.Outcome == "" || e.Command == suppressed || to.MaySeeAudited(entry) {
		return e.What
	}
	name := strings.ToUpper(strings.ReplaceAll(e.Command, "|", " "))
	if name == "" { // Up to 0.7.0: nodes report no name, but the text starts with it
		name, _, _ = strings.Cut(e.What, " ")
	}
	return withOutcome(name+" "+redisproto.HiddenArgs, e.Outcome)
}

// admit counts a denied command, and reports whether to record it.
func (a *Trail) admit(user string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.denials == nil {
		a.denials = map[string]int{}
	}
	a.denials[user]++
	return a.denials[user] <= maxDenials
}

// write bypasses the log level, so that CONFIG SET loglevel cannot turn off auditing.
func (a *Trail) write(e history.Event, attrs ...any) {
	line := slog.NewRecord(time.Now(), slog.LevelInfo, "audit", 0)
	line.Add(attrs...)
	_ = a.Log.Handler().Handle(context.Background(), line) // there is nowhere else to report a logging error
	e.At = line.Time.UnixMilli()
	a.History.AddAudit(e)
}

// Run flushes the denial counts once per [history.SampleInterval], until ctx is done.
func (a *Trail) Run(ctx context.Context) {
	period := time.NewTicker(history.SampleInterval)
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
func (a *Trail) flushDenials() {
	a.mu.Lock()
	denials := a.denials
	a.denials = nil
	a.mu.Unlock()
	for _, user := range slices.Sorted(maps.Keys(denials)) {
		if n := denials[user] - maxDenials; n > 0 {
			event := history.Event{
				What:    fmt.Sprintf("%d more commands (denied)", n),
				Who:     user,
				Outcome: redisproto.AuditDenied,
				Command: suppressed,
			}
			a.write(event, "user", user, "outcome", redisproto.AuditDenied, "suppressed", n)
		}
	}
}
