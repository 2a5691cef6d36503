// Package oplog defines the entries of a group's log, the requests in them, and their encoding. Nodes also forward
// requests to a leader in this form. The package gives them no meaning: package fsm applies them.
//
// # Entries
//
// The layouts use the notation of docs/develop/formats.md. The golden files in testdata pin them.
//
//	version       u8   1, or from level 10 also 2
//	epoch, term   uv   the entry is void in any other epoch or Raft term
//	clock, wall   v    the leader's readings
//	check index   uv   an earlier entry, or 0
//	check digest  u64  the leader's digest after that entry
//	allowance     3 v  only in version 2: limit, room and reserve; see [Allowance]
//	requests      [request]
//
// No bytes may follow the requests. Raft stores the entry followed by its CRC-32C (u32); a mismatch stops the replica.
//
// The digest is a rolling hash by which replicas detect that they have diverged. It covers each entry's calls, its
// changes and the replies of its writes. From level 6, it covers only the first word of an error reply; below level 6,
// the error's whole text as of 0.3.0 (ADR 53). The same part of an error counts toward the size limits on a request's
// replies.
//
// # Requests
//
// A request has the same encoding in an entry and when a node forwards it to the leader:
//
//	kind      u8   1 run, 2 register proposer, 3 exec, 4 effects, 5 wait, 6 leader, 7 chunk, 8 acknowledge
//	proposer  u64  identifies one run of a node
//	seq       uv   the proposer's sequence number in this group, from 1
//	acked     uv   replies to lower sequence numbers can be dropped
//
// A request of kind 2 has only one more field, the node id (str). The other kinds continue with:
//
//	reads  [db uv, key str, version uv]       keys whose versions must be unchanged
//	calls  [db uv, client str, args [str]]    client is present if 16 is added to db
//
// In "reads", version 0 means that the key did not exist. Version 2^62 + n, which WATCH uses below level 7, means that
// the key must have been absent ever since the state version, the group's count of key changes, was n. A version from
// 3 × 2^61 on is a stamp (ADR 56), as "watch.keys" returns it.
//
// "client" is present in calls that may take a lock, and in those of clients that use CLIENT TRACKING with NOLOOP. It
// has up to five parts, separated by zero bytes:
//
//  1. The sender's address and name.
//  2. The user, if a script must run with that user's permissions. Otherwise this part is absent, or empty if the third
//     follows.
//  3. For NOLOOP, the client's mark (ADR 28), by which its node recognizes its own writes.
//  4. From level 5, the name of an unrestricted user who runs a script, for the audit log.
//  5. From level 7, the number of the latest migration that the node knows of. Calls for all groups, such as FLUSHALL,
//     have this part, and a group that knows of a later migration redirects them.
//
// Some kinds have more fields after the calls:
//
//   - run, exec: none; exec is a transaction
//   - effects: "state version uv" (0 if the effects do not depend on it), "replies [value]"; the writes of scripts
//   - wait: "done [uv]", sequence numbers whose replies can be dropped; one blocking call
//   - acknowledge: "done [uv]" likewise; no calls, and seq is 0. Needs level 10
//   - leader: none; proposed by the leader, never forwarded; proposer and seq are 0
//   - chunk: "total length uv", "offset uv", "data str"; part of a request above 256 KiB; it has that request's
//     proposer and seq, and "acked" 0. All chunks must be in one term, and the request runs when the last is applied.
//     Needs level 4
//
// # Internal calls
//
// From level 6, an EVAL or EVALSHA of a known lock script (ADR 14) is logged as "eval.as" or "evalsha.as". These calls
// have one more argument at the end: the SHA1 of a built-in script that runs instead of the client's.
//
// The following internal calls end sessions. Those with a "limit" need level 5.
//
//   - session.end id reason [bound]: ends the session and releases all its grants
//   - session.put ... born [limit]: opens a sub-session, and ends an older one with that id (with "limit", as
//     "session.stop" does)
//   - session.stop id reason limit [bound]: ends the session and releases grants, up to "limit" per entry; with grants
//     left it is draining
//   - session.retire id reason limit born: the same, unless the session's incarnation is later than "born" (level 7)
//   - session.drain id limit: releases up to "limit" more grants of a draining session, ordered by database, key and
//     token
//
// A REF.MERGE with an option that needs level 6 is logged as "ref.track", and one that needs level 7 as "ref.coalesce".
package oplog
