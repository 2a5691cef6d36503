// Package oldlevel declares the feature levels below [phonond/redisproto/feature.Lowest]. No cluster serves at one, but
// the entries that were logged then must replay with their old meaning. Only the state machine may know them.
//
// # What each level adds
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
package oldlevel

// The levels. Their numbers are stored in logs, snapshots and backups.
const (
	Spread   = 2 // placement rules that spread keys over the regions
	Members  = 3 // membership changes, users, functions
	Chunks   = 4 // chunked requests, read-everywhere prefixes, holding an upgrade
	Merge    = 5 // REF.MERGE, write intents, in-place restores
	Jobs     = 6 // attempts, backoff, dead letters and maximum ages for records; dead nodes and pinned leaders
	Attempts = 7 // named attempts, which make a migration safe beside a recovery; aggregators
	Owners   = 8 // sessions that record their user, and whose commands name their incarnation
)
