// Package owners is the simulator's workload for the ownership of sessions. Applications with the restricted users of
// docs/operate/users.md use sessions through pools of connections, reconnect, resend and reuse ids, while other
// users try to take the sessions over. The checks use only the replies.
//
// These rules must hold:
//
//   - A user without access to a session's keys never gets to use it, and its own user always does.
//   - A session and its grants last while the connection to which it is bound is open, and for its grace period
//     afterwards. binding.go says which connections that can be.
//   - Nothing that is left of an earlier session with the same id ends a session, or takes its grants.
//   - The replies of SESSION.* describe the session.
//
// Most sessions have a TTL that outlasts the run, so that no fault but a recovery excuses their end. The others depend
// on the keep-alives of their node: see [application.rely].
package owners

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"phonond/scripts/lab/history/suite"
)

// Config connects a [Workload] to a run.
type Config struct {
	Now     func() time.Duration
	Regions [][]string // the nodes of each region
	Tags    []string   // the hash tags of the keys
	// Dial connects to a node as the default user.
	Dial func(node string) (suite.Conn, error)
	// Think pauses a client for up to the given time.
	Think func(rng *rand.Rand, most time.Duration)
	Stop  <-chan struct{} // closed when the clients must stop
	// Migration returns the number of the latest migration, and whether that is still running.
	Migration func() (number uint64, running bool)
	Migrates  bool // keys may migrate during the run
}

// Workload holds what the applications of one run share.
type Workload struct {
	Config

	mu       sync.Mutex
	findings []finding
	counts   map[string]int
}

// The keys of [Workload.Counts].
const (
	Sessions  = "owned sessions"
	Reuses    = "reused ids"
	Adoptions = "adoptions"
	Refusals  = "forbidden commands"
)

// finding is a reply that breaks a rule, unless it is excused.
type finding struct {
	since, at time.Duration // when the session's id was first used, and when the reply arrived
	text      string
	// excused is called after the run, because only a later reply proves that a connection was still open.
	excused func() bool
}

// Loss is a period in which the cluster may have discarded what it has acknowledged.
type Loss struct{ From, Until time.Duration }

// New returns a workload without applications.
func New(c Config) *Workload { return &Workload{Config: c, counts: map[string]int{}} }

// Check returns the first violation, or "". The applications must have stopped. A loss suspends the rules for the ids
// that were in use, because it can end a session or bring one back.
func (w *Workload) Check(losses []Loss) (violation string) {
	slices.SortStableFunc(w.findings, func(a, b finding) int { return cmp.Compare(a.at, b.at) })
	for _, f := range w.findings {
		lost := slices.ContainsFunc(losses, func(l Loss) bool { return f.since <= l.Until && l.From <= f.at })
		if !lost && !f.excused() {
			return fmt.Sprintf("%s (at %v)", f.text, f.at)
		}
	}
	return ""
}

// Counts returns how often the applications have done what the rules are about. Call it after the run.
func (w *Workload) Counts() map[string]int { return w.counts }

func (w *Workload) note(f finding) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.findings = append(w.findings, f)
}

func (w *Workload) count(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.counts[what]++
}

func (w *Workload) stopped() bool {
	select {
	case <-w.Stop:
		return true
	default:
		return false
	}
}

// watchMigrations returns a function that reports whether keys may have been in transit since this call.
func (w *Workload) watchMigrations() (migrated func() bool) {
	before, running := w.Migration()
	return func() bool {
		after, _ := w.Migration()
		return running || after != before
	}
}

func pick[T any](rng *rand.Rand, list ...T) T { return list[rng.IntN(len(list))] }
