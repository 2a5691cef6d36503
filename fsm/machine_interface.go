package fsm

import (
	"io"

	"phonond/fsm/changefeed"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Machine is the state machine of one Raft group. Only the group holds it; other packages get a [State].
//
// It does no locking of its own. Only one goroutine may call Apply. Unless a method says otherwise, it may run
// concurrently with the others, but not with Apply.
type Machine interface {
	State
	Admission
	Waits
	Expiry
	Statistics

	// Apply executes an entry and returns the outcomes of its requests, in order. An error wraps [oplog.ErrEntry],
	// [ErrDiverged] or [ErrCharges], and the machine must not be used after it.
	Apply(index, term uint64, e *oplog.Entry) ([]Outcome, error)
	// TakeEvents returns and clears the events of the last entry, in order, limited to the classes from
	// [Config.Events]. Events are not replicated state: replaying an entry after a restart emits them again.
	TakeEvents() []Event
	// BeginEpoch starts a new token epoch when a group is recovered without a quorum. Acknowledged writes may be
	// lost, so all later fencing tokens exceed every earlier one, and each session counts a loss, which makes its
	// client re-check its grants.
	//
	// The lost replicas may have granted any lock to another client, so every existing grant is invalidated.
	//
	// They may also have ended any open generation of a resource, so each is ended here too.
	//
	// A recovery that is [Recovery.Lossless] only raises the epoch and the tokens.
	//
	// The other replicas receive the result as a snapshot.
	BeginEpoch(r Recovery)

	// Snapshot captures the current state.
	Snapshot() Snapshot
	// CatchUp is like [Restore] for a lagging replica. The new machine shares unchanged keys with this one, so the
	// two need little more memory than one. This one remains readable, and is unaffected by an error.
	CatchUp(r io.Reader) (Machine, error)
	// WithoutData returns a machine with only this one's position, clocks, level and migration. It stands in for a
	// state that was freed to make room for a snapshot, and must neither run commands nor apply entries.
	WithoutData() Machine

	// Reader returns, in O(1), the state on which to run the given reads. If they may take long, it returns a
	// clone and true, and the caller can let Apply continue while it reads.
	Reader(calls []command.Call) (from State, cloned bool)
	// Fork returns an O(1) copy of the state for speculative execution. The copy is advanced to the state that the
	// next entry of this term would see, given its timestamp and wall time. Writes to the fork do not affect the
	// machine, which may apply entries while the fork is in use.
	Fork(stamp, wall int64) Fork
	// Preview returns a copy of the state on which a leader can apply entries before they are committed, with
	// exactly the results that the machine will have. That has no outside effect. Its cost does not depend on the
	// number of keys. It must not run concurrently with any other method.
	Preview() Machine
	// LimitCharges bounds the memory that the commands of all further entries may allocate together, beyond what is
	// proportional to their arguments. Apply then fails with [ErrCharges]. It is meant for a preview.
	LimitCharges(bytes int64)
}

// State is read-only access to a [Machine].
type State interface {
	Position
	Keys
	Placement
}

// Position identifies a state: its place in the log, and its clocks.
type Position interface {
	// Index returns the index of the last entry applied.
	Index() uint64
	// Term returns the Raft term of the last entry applied.
	Term() uint64
	// Epoch returns the group's epoch.
	Epoch() uint64
	// Digest returns the rolling digest after the last entry.
	Digest() uint64
	// StateVersion returns a counter that increases with every write to any key.
	StateVersion() uint64
	// Resumptions returns the latest ones among the entries that this replica has applied. Snapshots do not have them.
	Resumptions() []Resumption
	// RecoveredFrom returns the point of the group's last recovery. It is zero if there was none, or if that ran below
	// feature level 10.
	RecoveredFrom() RecoveryPoint
	// LastEventIndex returns the index of the last entry that had events, or 0. It omits entries below feature level 10.
	// Replicas can differ in it, as they can in [Config.Events].
	LastEventIndex() uint64
	// LastToken returns the highest fencing token so far.
	LastToken() uint64
	// Clock returns the cluster clock in ms.
	Clock() int64
	// Offset returns the wall time minus the cluster clock, in ms. Adding it to a deadline gives a Unix time. It
	// changes whenever the wall time is corrected.
	Offset() int64
	// Level returns the feature level that the log has recorded with [SetLevel], or 0.
	Level() int
}

// Keys reads the keys and scripts of a state.
type Keys interface {
	// Overdue reports whether the calls may read a key or grant that exists in this state, but whose deadline is
	// before clock.
	Overdue(calls []command.Call, clock int64) bool
	// Read executes a read-only call on the current state. The caller is responsible for the state being fresh
	// enough.
	Read(c command.Call) resp.Value
	// ReadAll is like Read for several calls, whose replies it charges to a claim. It returns nil if no reply fits. If
	// it stops early, the remaining replies are zero.
	ReadAll(calls []command.Call, claim replybudget.Claim) []resp.Value
	// ReadLocal is ReadAll for any replica.
	// ok is false unless they touch only this group's read-everywhere keys.
	// The replies are linearizable if the replica's read lease covers f.
	ReadLocal(calls []command.Call, claim replybudget.Claim) (replies []resp.Value, f Footprint, ok bool)
	// Version returns a key's version, which increases with every write to it, or 0 if the key does not exist.
	Version(db int, key []byte) uint64
	// Unchanged reports whether a watched key still has the version in read.
	Unchanged(read command.KeyVersion) bool
	// Script returns the text of a cached script.
	Script(sha []byte) (text string, ok bool)
	// DBSize returns the number of keys in a database, and how many of them have a deadline.
	DBSize(db int) (keys, expires int)
	// Bytes estimates the memory of all keys, scripts and sessions. The figure is maintained incrementally, and is
	// the same on all replicas.
	Bytes() int64
	// WatchBytes returns the part of Bytes that the registrations of watched keys take.
	WatchBytes() int64
	// DataBytes returns the rest of Bytes, which an [oplog.Allowance] bounds.
	DataBytes() int64
	// WatchesExceed reports whether [TrimWatches] would have an effect with the given budget at the given cluster
	// clock.
	WatchesExceed(budget, clock int64) bool

	// Backup returns a backup of the current state.
	Backup() Backup
	// Image returns the current value of a key. ok is false if the key does not exist or has expired.
	Image(db int, key string) (i changefeed.Image, ok bool)
	// Images calls f for a page of about count keys of a database, starting at cursor. It returns the next cursor,
	// or 0 at the end.
	Images(db int, cursor uint64, count int, f func(key string, i changefeed.Image)) (next uint64)
	// Summaries is like Images without the contents. Unlike an image, a summary does not make later writes copy them.
	Summaries(db int, cursor uint64, count int, f func(key string, s changefeed.Summary)) (next uint64)
	// DeletedSince reports whether any key of a database may have been deleted after state version since.
	// Databases share the deletion table, so a deletion in another database can cause a false positive.
	DeletedSince(db int, since uint64) bool
	// ReplacedSince reports whether a database may have been flushed or swapped after state version since. It checks
	// all databases, because SWAPDB records only those that receive keys.
	ReplacedSince(db int, since uint64) bool
}

// Placement tells which keys a group serves, given key migrations and in-place restores.
type Placement interface {
	// Serves reports whether the group owns a key, whether or not the key exists. Before its first migration, a
	// group accepts every key that is routed to it.
	Serves(key []byte) bool
	// Receives reports whether the latest migration moves a key into this group.
	Receives(key []byte) bool
	// Misrouted returns a redirect if any of the calls needs a key that this group does not own, and nil otherwise.
	Misrouted(calls []command.Call) *WrongGroup
	// WatchMigrated returns a redirect if only another group can validate a key that the request watches, else nil.
	WatchMigrated(r *oplog.Request) *WrongGroup
	// Ownership returns a checksum that changes whenever [Placement.Serves] may change for any key. It is "" before
	// the group's first migration.
	Ownership() string
	// Migration returns the group's progress in the latest migration.
	Migration() (s MigrationState)
	// ClosedSlots returns, by group, a slot below which that group has stopped serving its outgoing keys. It covers
	// this group and those that sent it keys in the latest migration.
	ClosedSlots() map[string]int

	// Fenced reports whether an in-place restore rejects any of the calls.
	Fenced(calls ...command.Call) bool
	// Restoring returns the in-place restore in progress, or the zero value.
	Restoring() RestoreState
}

// Admission tells a leader whether a request needs a log entry, and whether it may have one.
type Admission interface {
	// NoOp is the fast path for calls that would not change the current state: reads, and writes such as SET NX on
	// an existing key. It returns the call's reply, or ok == false if the call must go through the log.
	NoOp(c command.Call) (reply resp.Value, ok bool)
	// NoOps returns the replies to calls if all are no-ops, and the replies take at most limit bytes. Otherwise it
	// returns nil.
	NoOps(calls []command.Call, limit int64) []resp.Value
	// TryLockScript dry-runs an EVAL of one of [LockScripts]. It returns the reply that the call would get in the
	// current state, and whether it would change anything.
	TryLockScript(c command.Call) (reply resp.Value, changes bool)
	// Grows reports whether a call may enlarge the state. The leader rejects such calls while its disk is full. It
	// errs toward true: SET counts even if it replaces a longer value.
	//
	// For a lock script the result depends on the current state, so that a held lock can still be extended and
	// released.
	Grows(c command.Call) (grows bool)
	// HasProposer reports whether a proposer is registered.
	HasProposer(proposer uint64) bool
	// CachedOutcome returns the outcome of an executed request, if its replies are still cached.
	CachedOutcome(proposer, seq uint64) (out Outcome, ok bool)
	// ReplyLimit returns the [ReplyMemory] above which a proposer's next request must be postponed, or 0 for none.
	ReplyLimit(proposer uint64, calls int) int64
	// EverywhereKeys returns the keys under a read-everywhere prefix.
	EverywhereKeys() EverywhereKeys
	// SessionBuckets returns the buckets of the read-everywhere keys that the next log entry would write by
	// releasing the grants of a session.
	SessionBuckets(id string) (s Buckets)
}

// Waits tells a leader when a blocked call can be served.
type Waits interface {
	// Ready reports whether a blocked call could complete now, with a result or an error, ignoring older waiters.
	Ready(c *BlockingCall) bool
	// Poppable reports whether the pops that are blocked on a key must be woken. Either the key holds a list or sorted
	// set to take from, or they must get an error because it has migrated or is being restored. For streams, use
	// [Waits.Ready].
	Poppable(db int, key string) bool
	// Holds reports whether the client of a queued call already holds the requested grant. Such a call is served
	// immediately, ahead of older waiters.
	Holds(c *BlockingCall) bool
	// ErrorReply returns the error reply that a call would get if it ran now, or the zero Value if it would not
	// fail.
	ErrorReply(c *BlockingCall) (errReply resp.Value)
	// ReadNow returns the reply that a blocking call gets without a log entry. ok is false if the call must keep
	// waiting, or needs an entry.
	//
	// XREAD fails only on its first attempt; afterwards it keeps waiting even if a key changes
	// type. XREADGROUP fails when its stream or group is deleted. The caller is responsible for the state being
	// fresh enough.
	//
	// If the reply would take more than limit bytes, it is zero instead. A limit of 0 means none.
	ReadNow(c *BlockingCall, firstAttempt bool, limit int64) (reply resp.Value, ok bool)
	// XReadCall returns the read that answers a blocked XREAD. ok is false if there is none yet.
	XReadCall(c *BlockingCall, firstAttempt bool) (read command.Call, ok bool)
	// HasLockEvents reports whether a call of the internal command TOLD can return without waiting for a new event.
	HasLockEvents(c command.Call) bool
}

// Expiry tells a leader which keys, grants and sessions are due to end.
type Expiry interface {
	// NextDeadline returns the cluster clock at which the next key or the next holder's grant expires, 0 if nothing
	// expires.
	NextDeadline() int64
	// Due calls f for each key that would expire, or have a grant expire, in an entry with the given timestamp.
	Due(clock int64, f func(db int, key string))
	// Sessions calls f for every open session until f returns false.
	Sessions(f func(Session) bool)
	// SessionKeys calls f, which may be nil, for the keys of the first limit grants that ending a session would
	// release, and returns their number.
	SessionKeys(id string, limit int, f func(db int, key string)) (n int)
	// Draining returns about limit ended sessions that still have grants, from cursor on, and a cursor just past the
	// first. It wraps around, so that sessions are served round-robin.
	Draining(cursor uint64, limit int) (ids []string, next uint64)
}

// Statistics is the source of INFO and the metrics.
type Statistics interface {
	// Stats returns the sums over all databases.
	Stats() (sum Stats)
	// ExpiredKeys returns the number of keys that have expired since the machine was created. The counter is not
	// replicated.
	ExpiredKeys() int64
	// Scripts returns the number of scripts that EVALSHA can run.
	Scripts() int
	// SessionCount returns the number of open sessions and sub-sessions.
	SessionCount() int
	// OwnSessions returns the number of open sessions, without the sub-sessions of other groups' sessions.
	OwnSessions() int
	// LockEvents calls f, in order, for each retained event with an index above since.
	LockEvents(since uint64, f func(*LockEvent))
	// LastLockEvent returns the index of the last event.
	LastLockEvent() uint64
}

// Fork is a private copy of a state, on which calls run speculatively. It is not safe for concurrent use.
type Fork interface {
	State

	// Try executes a call and returns its reply. The fork keeps the changes.
	Try(c command.Call) resp.Value
	// TryInScript is like Try for a call made by a script. As in Redis, some replies are then sorted.
	TryInScript(c command.Call) resp.Value
	// Limit bounds the memory of the following calls, as an entry with the allowance would. They count as one
	// transaction, before which [Keys.DataBytes] was startBytes. Copies do not inherit the bound.
	Limit(a oplog.Allowance, startBytes int64)
	// Refused reports whether the last call has exceeded that bound, and so changed nothing.
	Refused() Refusal
	// Wrote reports whether the last call changed anything. stateVersion is [Position.StateVersion] before it.
	Wrote(stateVersion uint64) bool
	// Track records the reads of the following calls in r, which must be empty.
	Track(r *ReadSet)
	// Copy returns a copy of the fork. It costs O(1).
	Copy() Fork
}
