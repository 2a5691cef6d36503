// Package feature declares the feature levels, which let nodes of different releases form one cluster. A level stands
// for commands and formats that older releases lack. The cluster's level is part of its metadata, and rises only when
// all nodes support the new one.
//
// The server, the state machine and the control plane compare that level with these constants.
//
// # What each level adds
//
// The cluster rises to each level from 3 on once all nodes support it. While the setting "upgrade-held" is not empty,
// it does not rise to level 4 or above. The table in docs/develop/formats.md summarizes this list.
//
//   - Level 2: "spread", the slot owners for placement rules that spread keys; a cluster rises to this level only if it
//     has such a rule
//   - Level 3: replica "numbers" and "last_number"; "leaving" nodes; "gone" identities; "users" (as in ACL LIST, at
//     most 256 KiB); "libraries" (sorted by "name", at most 1 MiB, each with base64 "code" and "functions" of "name",
//     base64 or null "description", and "flags")
//   - Level 4: "everywhere" prefixes; chunks
//   - Level 5: REF.MERGE; "ref.defer"; "lock.revoke" for LOCK.FORCE; "lock.extend" for renewals without read
//     permission; the user as a fourth field of a script's signature; write intents; "rollback"; snapshot version 4
//   - Level 6: jobs and timers of resources; a token counter that wraps around; "level.set", absolute deadlines and
//     snapshot 5; "dead" and "pinned" in the metadata; "move.part", and key versions in "move.open"; "eval.as",
//     "evalsha.as", and the 16 MiB limit on a request's write replies; only an error's prefix in the digest
//   - Level 7: aggregators; "ref.coalesce"; named attempts, "move.attempt", "move.confirm" and snapshot 6; the
//     migration number in calls for all groups; "token" in a rollback; keys in transit keep their versions when timers
//     fire; hash commands reject the fields of jobs; "watch.keys", "move.watches" and "session.bound"; SET renews a
//     lock, and has IFNE; OBJECT IDLETIME fails, as OBJECT HELP says; a transaction stops if its reads are too long
//     before its first write; AGGREGATE SUM overrides an earlier AGGREGATE; "session.retire", and the incarnation
//     in the reply of "session.stop"
//   - Level 8: "session.create", "session.head", "session.renew", "session.rebind" and snapshot 7; the user in an
//     acquisition's signature
//   - Level 8, for locks: SET renews only the grant of the reader that it names, and does not remove its TTL; EXPIRE
//     shortens no grant of a shared lock or a semaphore; an expired reader's name neither stays a lock's value nor
//     passes IFEQ
//   - Level 8, for WATCH: "watch.trim"; SWAPDB changes the stamp of a key that is not registered
//   - Level 8, for aggregators: AGG.CHECK, AGG.RESOLVE, AGG.PEEK, AGG.GET and AGG.INCARNATION; the option TYPES; the
//     last items of the head; the order of the dead letters of one call; the repair of an aggregator that lacks a part
//   - Level 9: the trusted port's built-in user in a script's signature
//   - Level 9, for aggregators: AGG.DEFER; the refused guard and the last deferral in the head, and the latter in the
//     reply of AGG.GET; the page of AGG.PEEK
//   - Level 9, for Pub/Sub: "message.put"; broadcasts with positions
//   - Level 10: log entry 2, with an allowance; large calls are postponed while their proposer has many unacknowledged
//     replies, or their entry has allocated much; the request "acknowledge"
//   - Level 10, for SORT with patterns: its migration number counts in the log; an in-place restore fences it
package feature

// The levels. Their numbers are stored in logs, snapshots and backups.
const (
	Base     = 1
	Spread   = 2 // placement rules that spread keys over the regions
	Members  = 3 // membership changes, users, functions, and the commands that are flagged VersionGated
	Chunks   = 4 // chunked requests, read-everywhere prefixes, holding an upgrade
	Merge    = 5 // REF.MERGE, write intents, in-place restores
	Jobs     = 6 // attempts, backoff, dead letters and maximum ages for records
	Attempts = 7 // named attempts, which make a migration safe beside a recovery; aggregators
	Owners   = 8 // sessions that record their user, and whose commands name their incarnation
	Trusted  = 9 // the built-in user of the trusted port

	Allowances = 10 // entries that bound the memory of their requests

	// Highest is the highest level that this release supports. It counts the constants above.
	Highest = iota
)

// Lowest is the lowest level at which a cluster serves. Only stored data has lower ones.
const Lowest = Trusted

// releases holds the first release that supports each level. Only the highest level may lack one.
var releases = map[int]string{
	Base:     "0.1.0",
	Spread:   "0.2.0",
	Members:  "0.2.0",
	Chunks:   "0.2.1",
	Merge:    "0.3.0",
	Jobs:     "0.4.0",
	Attempts: "0.5.0",
	Owners:   "0.6.0",
	Trusted:  "0.7.0",
}

// Repair enables dead nodes and pinned leaders, which share a level with jobs.
const Repair = Jobs

// Deferrals enables an aggregator's deferred rows, and its record of a refused guard.
const Deferrals = Trusted

// Messages enables messages in the log, and their positions in broadcasts.
const Messages = Trusted

// FencedRestores makes groups reject the delayed requests of a restore into an empty cluster.
const FencedRestores = Trusted

// Patterns makes migrations and restores cover the keys that SORT finds by a pattern.
const Patterns = Allowances

// Release returns the first release that supports a level, or "" if there is none.
func Release(level int) string { return releases[level] }
