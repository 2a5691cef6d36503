// Package feature declares the feature levels, which let nodes of different releases form one cluster. A level stands
// for commands and formats that older releases lack. The cluster's level is part of its metadata, and rises only when
// all nodes support the new one.
//
// The server, the state machine and the control plane compare that level with these constants.
//
// # What each level adds
//
// While the setting "upgrade-held" is not empty, the level does not rise. The table in docs/develop/formats.md
// summarizes this list, and that of the older levels in fsm/internal/oldlevel.
//
//   - Level 9: the trusted port's built-in user in a script's signature
//   - Level 9, for aggregators: AGG.DEFER; the refused guard and the last deferral in the head, and the latter in the
//     reply of AGG.GET; the page of AGG.PEEK
//   - Level 9, for Pub/Sub: "message.put"; broadcasts with positions
//   - Level 10: log entry 2, with an allowance; large calls are postponed while their proposer has many unacknowledged
//     replies, or their entry has allocated much; the request "acknowledge"; the digest covers only the length and
//     the end of a long string
//   - Level 10, for SORT with patterns: its migration number counts in the log; an in-place restore fences it
//   - Level 10, for guards: AGG.BIND, AGG.GUARD, AGG.SOURCES, AGG.BEGIN, AGG.DIFFERS, AGG.SAMPLE, AGG.INDEX, AGG.SPLIT,
//     SAMPLES in AGG.ADD, REF.GUARD and REF.RESOLVE; dead letters and similar keys in AGG.GET; the ledger of deferred
//     rows; refusals in REF.RECORDS
//   - Level 10, for shared locks and semaphores: a SET that would revoke their grants is refused
//   - Level 10, for LOCK.TOP: "foremost.among"
//   - Level 10, for regions: groups of two voters in each of two regions; "lossless" and "earlier_loss" in a
//     recovered group's metadata
//   - Level 10, for mirrors: the point of the last recovery, in snapshot version 9
package feature

// The levels. Their numbers are stored in logs, snapshots and backups.
const (
	// Deferrals enables an aggregator's deferred rows, and its record of a refused guard.
	Deferrals = iota + 9
	// Allowances enables entries that bound the memory of their requests.
	Allowances

	// Highest is the highest level that this release supports: that of the constant above.
	Highest = Deferrals + iota - 1
)

// Lowest is the lowest level at which a cluster serves. Only stored data has lower ones.
const Lowest = Deferrals

// Patterns makes migrations and restores cover the keys that SORT finds by a pattern.
const Patterns = Allowances

// Bindings makes a guard name its cluster, table and sources, and the cluster know its guards.
const Bindings = Allowances

// ChangingLimits lets SEM.ACQUIRE pass another LIMIT than the holders did.
const ChangingLimits = Allowances

// KeptGrants refuses a SET that would revoke the grants of a shared lock or a semaphore.
const KeptGrants = Allowances

// OwnLocks lets LOCK.TOP rank only the locks that its user may read.
const OwnLocks = Allowances

// Proofs lets a recovery prove that it loses nothing, which needs every leader to announce its membership changes.
const Proofs = Allowances

// RecoveryPoints makes a group remember the state from which it was recovered.
const RecoveryPoints = Allowances

// EventIndexes makes a snapshot name the last entry that had events.
const EventIndexes = Allowances

// releases holds the first release that supports each level. Only the highest level may lack one.
var releases = map[int]string{
	Deferrals:  "0.7.0",
	Allowances: "0.8.0",
}

// Release returns the first release that supports a level from [Lowest] on, or "" if there is none.
func Release(level int) string { return releases[level] }
