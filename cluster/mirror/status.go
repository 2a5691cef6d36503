package mirror

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/redisproto/upstream"
)

// Status is the state of the copy of one group's keys, as one node sees it.
type Status struct {
	Group  string `json:"group"`
	Node   string `json:"node"`   // the node that reports this
	Target string `json:"target"` // the address of the target, "" if there is no connection yet
	Role   Role   `json:"role"`   // what the node does for this copy
	State  State  `json:"state"`
	Writer string `json:"writer"` // the writer according to the cursor, "" if there is none

	LagEntries uint64 `json:"lag_entries"` // the number of log entries since the oldest change that the target lacks
	LagMs      int64  `json:"lag_ms"`      // the greatest of: the age of that change, of the oldest unfinished sweep, and of the replica
	Waiting    int    `json:"waiting"`     // changed keys that are not copied yet, and keys that the sweeps have not reached

	Copied   uint64 `json:"copied"`  // keys copied since the node started
	Deleted  uint64 `json:"deleted"` // keys deleted since then
	Commands uint64 `json:"commands"`
	Resyncs  uint64 `json:"resyncs"` // how many times all sweeps, full or partial, were finished since the node started

	Error   string `json:"error"`    // the last one
	ErrorMs int64  `json:"error_ms"` // its age, -1 if there was none
}

// Role is what a node does for the copy of a group.
type Role string

// The roles.
const (
	Writer  Role = "writer"
	Standby Role = "standby" // takes over when the writer fails
)

// State says whether a copy works, or why it does not.
type State string

// The states.
const (
	OK          State = "ok"
	Resync      State = "resync"      // a sweep is running
	Stale       State = "stale"       // the replica is not up to date, so changes may be missing that this node does not know
	Unreachable State = "unreachable" // the target does not answer
	Incomplete  State = "incomplete"  // the target lacks a database; its keys are not copied
	Full        State = "full"        // the target has no free memory; keys are still deleted
	Refused     State = "refused"     // the target does not accept writes, or must not be written to
	Failed      State = "error"       // any other error
)

// condition is the part of [Status] that the copier stores. The rest is computed by status.
type condition struct {
	role    Role
	state   State
	target  string
	writer  string
	err     string
	errAt   time.Time
	copied  uint64
	deleted uint64
	sent    uint64
	resyncs uint64

	copying int    // changes that step has taken from the list and is copying
	index   uint64 // the log entry of the first of them
	clock   int64  // the cluster clock of that entry

	sweeps []sweep // copied from the copier by noteSuccess

	// unattended is when the cursor last moved, while this node's replica is too old to take over.
	unattended time.Time
}

// Comparison is the result of comparing the target with a group's keys, or the progress so far.
type Comparison struct {
	Group    string `json:"group"`
	Node     string `json:"node"`
	Running  bool   `json:"running"`
	Keys     uint64 `json:"keys"`     // about how many there are to compare; in the end how many were compared
	Compared uint64 `json:"compared"` // keys compared so far

	Missing   uint64 `json:"missing"`   // keys that the target lacks
	Extra     uint64 `json:"extra"`     // keys that only the target has
	Different uint64 `json:"different"` // keys with another type or value
	TTL       uint64 `json:"ttl"`       // keys with the same value, but a time to live that differs by more than a second

	Examples []string `json:"examples"` // some of the keys that differ, at most maxExamples
	Error    string   `json:"error"`    // why the comparison was given up, "" if it was not
	TookMs   int64    `json:"took_ms"`

	// Uncovered counts the payloads that the settings leave out. They are not differences.
	Uncovered         uint64   `json:"uncovered"`
	UncoveredExamples []string `json:"uncovered_examples"` // at most maxUncovered for each database, with what to do
}

// Equal reports whether the comparison is finished and has found no difference.
func (c *Comparison) Equal() bool {
	return !c.Running && c.Error == "" && c.Missing+c.Extra+c.Different+c.TTL == 0
}

// status returns the current state of the copy.
func (c *copier) status() Status {
	c.mu.Lock()
	n := c.condition
	c.mu.Unlock()
	s := Status{
		Group: c.group, Node: c.mirror.cfg.Node, Target: n.target, Role: n.role, State: n.state, Writer: n.writer,
		Waiting: c.changes.Len() + n.copying, Copied: n.copied, Deleted: n.deleted, Commands: n.sent, Resyncs: n.resyncs, Error: strings.ReplaceAll(n.err, "\n", "; "), ErrorMs: -1,
	}
	if !n.errAt.IsZero() {
		s.ErrorMs = time.Since(n.errAt).Milliseconds()
	}
	now := c.source.Now()
	c.source.View(func(m *fsm.Machine) {
		first, ok := c.changes.Oldest()
		if n.copying > 0 {
			first.Index, first.Clock, ok = n.index, n.clock, true
		}
		if ok {
			s.LagEntries, s.LagMs = m.Index()-first.Index+1, max(now-first.Clock, 0)
		}
		for _, w := range n.sweeps {
			s.Waiting += max(size(m, w.db)-w.read, 0)
			s.LagEntries = max(s.LagEntries, m.Index()-w.from.index)
			s.LagMs = max(s.LagMs, time.Since(w.began).Milliseconds())
		}
	})
	age, reason := c.replicaAge()
	if age > heartbeatSlack {
		s.LagMs = max(s.LagMs, age.Milliseconds())
	}
	if age >= staleAfter && (s.State == OK || s.State == Resync || s.State == Incomplete) {
		s.State, s.Error, s.ErrorMs = Stale, reason, 0
	}
	return s
}

const (
	// heartbeatSlack is the silence of a leader that does not count as lag, so that a copy that has caught up reports 0.
	heartbeatSlack = time.Second
	// staleAfter is the age from which a replica is stale. An ordinary election or takeover is over by then.
	staleAfter = takeoverTimeout + beatEvery
)

// replicaAge returns for how long the group may have had changes that the target lacks and this node does not know, and why.
func (c *copier) replicaAge() (age time.Duration, reason string) {
	c.mu.Lock()
	unattended := c.condition.unattended
	c.mu.Unlock()
	age, reason = c.source.SinceLeader(), "the replica on this node has not heard from a leader for %v: see \"phononctl status\""
	if !unattended.IsZero() && age < staleAfter && time.Since(unattended) > max(age, takeoverTimeout) {
		age, reason = time.Since(unattended), "no node has copied for %v, and the replica on this node has to catch up first"
	}
	return age, fmt.Sprintf(reason, age.Round(time.Second))
}

// outage remembers which errors were logged since the target began to fail. The copier tries again
// every few seconds, and logs each error only once.
type outage struct {
	logged map[string]bool
	last   time.Time // the time of the last error
}

const (
	// maxLogged is how many different errors are logged in one outage.
	maxLogged = 10
	// recoveredAfter is the time without errors after which an outage has ended. It is longer than
	// takeoverTimeout, because some errors occur only when a node takes over.
	recoveredAfter = takeoverTimeout + maxRetryDelay
)

// isNew remembers an error, and reports whether it has to be logged.
func (o *outage) isNew(err error) bool {
	o.last = time.Now()
	reason := strings.Map(func(r rune) rune { // numbers such as ports differ each time
		if r >= '0' && r <= '9' {
			return -1
		}
		return r
	}, err.Error())
	if o.logged[reason] || len(o.logged) == maxLogged {
		return false
	}
	if o.logged == nil {
		o.logged = map[string]bool{}
	}
	o.logged[reason] = true
	return true
}

// ended returns true once, when the outage has ended.
func (o *outage) ended() bool {
	if o.logged == nil || time.Since(o.last) < recoveredAfter {
		return false
	}
	o.logged = nil
	return true
}

// noteError stores an error for the status, and logs it if it is new in this outage.
func (c *copier) noteError(err error) {
	state := Failed
	switch {
	case errors.Is(err, errFull):
		state = Full
	case errors.Is(err, errRefused):
		state = Refused
	case !upstream.IsReply(err):
		state = Unreachable
	}
	c.update(func(n *condition) { n.state, n.err, n.errAt = state, err.Error(), time.Now() })
	if c.outage.isNew(err) {
		c.log.Warn("cannot write to the mirror's target, will try again", "state", state, "waiting", c.changes.Len(), "error", err)
	}
}

// noteMissingDatabase stores and logs that keys are not copied because the target lacks their
// database. When the target has it at a later connection, a full resync follows: see
// [Target.choice].
func (c *copier) noteMissingDatabase(db int) {
	if c.incomplete {
		return
	}
	c.incomplete = true
	to, _ := c.mirror.cfg.Target.database(db)
	text := fmt.Sprintf("%s has no database %d, so the keys of the cluster's database %d are not copied: raise \"databases\" in the settings of that Redis, or choose another database under \"databases\" of the mirror", c.conn.addr, to, db)
	c.update(func(n *condition) { n.err, n.errAt = text, time.Now() })
	c.log.Warn("the mirror is incomplete", "error", text)
}

// noteSuccess stores that the target answers, and logs the end of an outage.
func (c *copier) noteSuccess(role Role) {
	state, sweeps := OK, []sweep(nil)
	switch {
	case role == Writer && len(c.sweeps) > 0:
		state = Resync
		for _, s := range c.sweeps {
			sweeps = append(sweeps, *s)
		}
	case c.incomplete:
		state = Incomplete
	}
	c.update(func(n *condition) {
		n.sweeps = sweeps
		n.role, n.state, n.target, n.writer = role, state, c.conn.addr, c.conn.cursor.writer
	})
	if c.outage.ended() {
		c.log.Info("the mirror works again", "target", c.conn.addr, "role", role, "waiting", c.changes.Len())
	}
}

// responsible reports whether this node is the writer, or sees no writer.
func (c *copier) responsible() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.condition.role == Writer || c.condition.writer == ""
}

// update changes the condition under its lock.
func (c *copier) update(f func(*condition)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f(&c.condition)
}
