package mirrortoredis

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"phonond/fsm"
	"phonond/redisproto/externalredis"
)

// Status is one node's view of the copy of one group's keys.
type Status struct {
	Group  string `json:"group"`
	Node   string `json:"node"`   // the reporting node
	Target string `json:"target"` // the target's address, "" before the first connection
	Role   Role   `json:"role"`   // the reporting node's role
	State  State  `json:"state"`
	Writer string `json:"writer"` // the writer according to the cursor, "" if there is none
	// Server is the target's run id, "" if it is unknown. OtherMasters lists the other addresses that are masters.
	Server       string   `json:"server,omitempty"`
	OtherMasters []string `json:"other_masters,omitempty"`

	LagEntries uint64 `json:"lag_entries"` // log entries since the oldest change not yet copied
	// LagMs is the largest of: the age of the oldest uncopied change, of a pending scan, and of the replica's state.
	LagMs int64 `json:"lag_ms"`
	// Changed keys not yet copied, plus keys that database scans have not reached.
	Waiting int `json:"waiting"`

	Copied   uint64 `json:"copied"`  // keys copied since the node started
	Deleted  uint64 `json:"deleted"` // keys deleted since the node started
	Commands uint64 `json:"commands"`
	// Resyncs is how often the mirror has finished all pending database scans since the node started.
	Resyncs uint64 `json:"resyncs"`

	Error   string `json:"error"`    // the last error
	ErrorMs int64  `json:"error_ms"` // the age of the last error, -1 if there was none
}

// Role is a node's role in copying a group: writer or standby.
type Role string

// The roles that a node can have in copying a group.
const (
	Writer  Role = "writer"
	Standby Role = "standby" // takes over when the writer fails
)

// State is the health of a group's copy.
type State string

// The states of a group's copy.
const (
	OK     State = "ok"
	Resync State = "resync" // the mirror is scanning whole databases for missed changes
	// After a restore, the mirror is checking that the previous cluster has stopped writing.
	Takeover State = "takeover"
	// The local replica is stale, so the target may be missing changes that this node has not seen.
	Stale       State = "stale"
	Unreachable State = "unreachable" // the target does not respond
	Incomplete  State = "incomplete"  // the target lacks a database, or evicts keys
	Full        State = "full"        // the target is out of memory; deletions still go through
	Refused     State = "refused"     // the target rejects writes or is unsafe to write to
	Failed      State = "error"       // any other error
)

// storedStatus is the stored part of [Status]. copier.status computes the rest.
type storedStatus struct {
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
	index   uint64 // log index of the first change being copied
	clock   int64  // cluster clock of the first change being copied

	sweeps []sweep // copy of the copier's pending database scans, taken by noteSuccess

	// unattended is when a writer last updated the target. It is set only while the local replica is too far
	// behind for this node to become the writer.
	unattended time.Time
	diverged   bool // the replica is behind because the group has lost changes that the target holds

	identity string // of the server that the copier has last connected to: see [connection.identity]
}

// Comparison is the result of comparing the target with a group's keys, or the progress so far.
type Comparison struct {
	Group    string `json:"group"`
	Node     string `json:"node"`
	Running  bool   `json:"running"`
	Keys     uint64 `json:"keys"`     // estimated number of keys to compare; when finished, the number compared
	Compared uint64 `json:"compared"` // keys compared so far

	Missing   uint64 `json:"missing"`   // keys missing from the target
	Extra     uint64 `json:"extra"`     // keys that only the target has
	Different uint64 `json:"different"` // keys with a different type or value
	TTL       uint64 `json:"ttl"`       // keys with equal values whose TTLs differ by more than a second

	Examples []string `json:"examples"` // some of the keys that differ, at most maxExamples
	Error    string   `json:"error"`    // why the comparison was aborted, "" if it was not
	TookMs   int64    `json:"took_ms"`

	// Uncovered counts phonon's data keys that the mirror's settings do not copy. They are not differences.
	Uncovered uint64 `json:"uncovered"`
	// Some of the keys that the settings omit, with advice; at most maxUncovered per database.
	UncoveredExamples []string `json:"uncovered_examples"`
}

// Equal reports whether the comparison is finished and has found no difference.
func (c *Comparison) Equal() bool {
	return !c.Running && c.Error == "" && c.Missing+c.Extra+c.Different+c.TTL == 0
}

// status returns the current state of the copy.
func (c *copier) status() Status {
	n := c.published.load()
	s := Status{
		Group:    c.group,
		Node:     c.mirror.cfg.Node,
		Target:   n.target,
		Role:     n.role,
		State:    n.state,
		Writer:   n.writer,
		Waiting:  c.changes.Len() + n.copying,
		Copied:   n.copied,
		Deleted:  n.deleted,
		Commands: n.sent,
		Resyncs:  n.resyncs,
		Error:    strings.ReplaceAll(n.err, "\n", "; "),
		ErrorMs:  -1,
	}
	_, s.Server, _ = strings.Cut(n.identity, " ")
	if found := c.mirror.survey.load(); found.chosen == n.target {
		s.OtherMasters = found.rejects
	}
	if name := c.mirror.names[n.target]; name != nil && s.Server != "" {
		s.OtherMasters = append(name.otherMasters(s.Server), s.OtherMasters...)
	}
	if !n.errAt.IsZero() {
		s.ErrorMs = time.Since(n.errAt).Milliseconds()
	}

	now := c.source.Now()
	c.source.View(func(m fsm.State) {
		first, ok := c.changes.Oldest()
		if n.copying > 0 {
			first.Index = n.index
			first.Clock = n.clock
			ok = true
		}
		if ok {
			s.LagEntries = m.Index() - first.Index + 1
			s.LagMs = max(now-first.Clock, 0)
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
	working := s.State == OK || s.State == Resync || s.State == Incomplete
	if working && age >= staleAfter {
		s.State = Stale
		s.Error = reason
		s.ErrorMs = 0
	}
	if working && n.diverged {
		s.State = Refused
		s.Error = fmt.Sprintf("%s has newer values than the cluster, as after a recovery or a rollback of its data: "+
			"save those that you need, and then run %q, which replaces them", n.target, c.mirror.cfg.Target.resyncCommand())
		s.ErrorMs = 0
	}
	return s
}

const (
	// heartbeatSlack is how long the leader may be silent before that counts as lag, so that a caught-up copy
	// reports 0.
	heartbeatSlack = time.Second
	// staleAfter is the age at which a replica is stale. A normal election or writer change is faster.
	staleAfter = takeoverTimeout + heartbeatInterval
)

// replicaAge returns for how long this node and the target may have been missing the group's changes, and why.
func (c *copier) replicaAge() (age time.Duration, reason string) {
	unattended := c.published.load().unattended
	age = c.source.SinceLeader()
	reason = "the replica on this node has not heard from a leader for %v: see \"phononctl status\""
	if !unattended.IsZero() && age < staleAfter && time.Since(unattended) > max(age, takeoverTimeout) {
		age = time.Since(unattended)
		reason = "no node has copied for %v, and the replica on this node has to catch up first"
	}
	return age, fmt.Sprintf(reason, age.Round(time.Second))
}

// outage deduplicates log lines while the target is failing. The copier retries every few seconds, but logs
// each distinct error once.
type outage struct {
	logged map[string]bool
	last   time.Time // the time of the last error
}

const (
	// maxLogged is the maximum number of distinct errors logged per outage.
	maxLogged = 10
	// recoveredAfter is the error-free time after which an outage is over. It exceeds takeoverTimeout, because
	// some errors occur only when a node tries to become the writer.
	recoveredAfter = takeoverTimeout + maxRetryDelay
)

// isNew records an error and reports whether to log it.
func (o *outage) isNew(err error) bool {
	o.last = time.Now()
	reason := strings.Map(func(r rune) rune { // ignore digits: port numbers differ on every attempt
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

// ended reports whether the outage is over. It returns true only once per outage.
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
	case !externalredis.IsReply(err):
		state = Unreachable
	}
	if state == Full || state == Refused {
		c.failure = state
	}
	if state == Unreachable { // another server may answer next, and without INFO it would have the same identity
		c.confirmed.store("")
		c.published.update(func(n *storedStatus) { n.identity = "" })
	}
	c.published.update(func(n *storedStatus) {
		n.state = state
		n.err = err.Error()
		n.errAt = time.Now()
	})
	if c.outage.isNew(err) {
		c.log.Warn("cannot write to the mirror's target, will try again",
			"state", state, "waiting", c.changes.Len(), "error", err)
	}
}

// noteMissingDatabase records and logs that keys are skipped because their database is missing from the target.
// If a later connection finds the database, a full resync follows: see [Target.selection].
func (c *copier) noteMissingDatabase(db int) {
	if c.incomplete {
		return
	}
	c.incomplete = true
	to, _ := c.mirror.cfg.Target.database(db)
	c.noteIncomplete(fmt.Sprintf("%s has no database %d, so the keys of the cluster's database %d are not copied: "+
		"raise \"databases\" in the settings of that Redis, or choose another database under \"databases\" of the mirror",
		c.conn.addr, to, db))
}

// noteIncomplete stores why the copy is incomplete, and logs it unless it is the last error already.
func (c *copier) noteIncomplete(reason string) {
	isNew := false
	c.published.update(func(n *storedStatus) {
		isNew = n.err != reason || n.state == OK
		n.err = reason
		n.errAt = time.Now()
	})
	if isNew {
		c.log.Warn("the mirror is incomplete", "error", reason)
	}
}

// writerState returns the state of the copy while this node writes it without errors.
func (c *copier) writerState() State {
	switch {
	case c.audit.evicting():
		return Incomplete
	case len(c.progress.sweeps) > 0:
		return Resync
	case c.incomplete:
		return Incomplete
	}
	return OK
}

// standbyState returns the writer's state, so that no node calls an incomplete copy ok. If no other node is the writer,
// this one may know that a resync is due.
func (c *copier) standbyState() State {
	at := c.conn.cursor
	isNext := at.writer == "" || at.writer == c.mirror.cfg.Node
	if state := at.writerState(); state != OK || !isNext || at.selection == c.conn.selection && !c.diverged {
		return state
	}
	return Resync
}

// noteSuccess records that the target is responding, and logs the end of an outage.
func (c *copier) noteSuccess(role Role) {
	c.failure = ""
	state := c.standbyState()
	var sweeps []sweep
	if role == Writer {
		state = c.writerState()
		for _, s := range c.progress.sweeps {
			sweeps = append(sweeps, *s)
		}
	}
	c.published.update(func(n *storedStatus) {
		n.sweeps = sweeps
		n.role = role
		n.state = state
		n.writer = c.conn.cursor.writer
		if role == Standby && state != OK && state != Resync {
			n.err = "see the status of the writer, " + n.writer
			n.errAt = time.Now()
		}
	})
	if c.outage.ended() {
		c.log.Info("the mirror's target is available again",
			"target", c.conn.addr, "role", role, "waiting", c.changes.Len())
	}
}

// guarded holds a value that several goroutines use.
type guarded[T any] struct {
	mu    sync.Mutex
	value T
}

func (g *guarded[T]) load() T {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.value
}

func (g *guarded[T]) store(value T) { g.update(func(v *T) { *v = value }) }

func (g *guarded[T]) update(f func(*T)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f(&g.value)
}

// isWriterOrVacant reports whether this node is the writer, or sees no writer.
func (c *copier) isWriterOrVacant() bool {
	n := c.published.load()
	return n.role == Writer || n.writer == "" || n.diverged
}
