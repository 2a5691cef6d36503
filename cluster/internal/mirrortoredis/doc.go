// Package mirrortoredis copies the cluster's keys and values to an ordinary Redis, the target, for readers that only
// speak to Redis. Each region can have its own target. Package replicamanager owns a node's mirror, and the admin
// commands and the metrics show its status. The mirror never writes to the cluster.
//
// # How a copy works
//
// Copying is asynchronous: client writes never wait for it. As a group applies log entries, its state machine
// records the names of the changed keys in a change list ([changefeed.Feed]). The mirror reads their current values
// from the local replica and writes them to the target.
//
// Writer: for each group, one node in the region copies the keys. The others stand by.
//
// Cursor: the target holds one hash per group that names the writer and the state version up to which all
// changes have been copied. Every transaction updates the cursor, and has no effect if the cursor changed since
// the sender last read it. This fences off paused writers and delayed packets.
//
// Takeover: the writer updates the cursor every second, even when idle. After three seconds without an update,
// a standby node makes itself the writer. Its replica must be at least as new as the one that last wrote to the
// target, or readers would see values go back in time.
//
// Sweep: the change list may have gaps, for example after a restart or after the target was flushed. The writer
// then scans whole databases, deleting keys that exist only in the target and sending keys that may be missing
// or stale. Until the sweep finishes, the cursor keeps the version from before the gap, so the next writer
// sweeps again if this one fails. A full resync sweeps every database and sends all keys.
//
// Scope: the mirror deletes keys only in databases and under patterns that a cursor shows to be its own (claim.go), and
// leaves those of other clusters alone (neighbors.go). It gives up no part of its scope that still has copies
// (leftovers.go).
//
// Audit: the writer looks for copies that the target has lost, and sends them again (audit.go).
//
// Migrations and recoveries change which group owns which keys. Every writer then does a full resync: see
// ownership.go. For restores, see restore.go (in place) and succession.go (into another cluster).
//
// For the rationale, see docs/develop/adr/0019-the-mirror-is-fenced-by-its-cursor.md.
//
// # Files
//
// Each group has a copier (copier.go), which stands by until it is the writer (takeover.go). The writer takes changes
// from the list (step.go), turns them into commands (batch.go), and commits those with the cursor (commit.go)
// over its connection (connection.go) to the master that all groups choose (masters.go). sweep.go implements sweeps,
// and extras.go their deletions. verify.go is the operator's read-only comparison of target and cluster, and
// coverage.go finds payloads that the settings omit.
//
// # Fields of the cursor
//
// docs/develop/formats.md names the cursor's key. Numbers are decimal, and a missing field counts as empty.
//
//   - cluster: the cluster id; another cluster refuses to write, unless it takes over after a restore
//   - epoch, version, index: the state up to which all changes are copied; "version" is 0 during a resync. While the
//     field "choice" is empty, a replica that has not applied entry "index" does not write. An "epoch" of 2^64-1 means
//     that a rollback or recovery has lost changes that the target holds, and no node writes until an operator confirms
//   - seen: the newest state version from which any key was copied; a node with an older state does not write
//   - offset: the wall time minus the cluster clock, used for expiry times
//   - writer: the copying node, or empty
//   - beat: incremented by each update
//   - choice: checksum of the mirror's settings "include", "exclude" and "databases"; a change triggers a resync
//   - life: the first replica number of the group's recovery generation, or 0; "epoch", "version" and "seen" are
//     comparable only while "life" is the same
//   - ownership: checksum of the group's key ownership; empty before any migration
//   - changed: the "beat" at which "life" or "ownership" last changed
//   - basis: checksum of this cursor's "ownership" and of the other groups' "life", "ownership" and "changed", as they
//     were when the last resync began; a change in any of them triggers another resync
//   - origin: the id of the first cluster in the chain of restores (ADR 48); empty without a restore
//   - time: the writer's Unix time in ms, or that of its replica's last entry if that is later
//   - scope: what the cluster owns under the prefix, as a JSON object with the lists "databases" (of the target),
//     "include" and "exclude"
//   - server: the target's run id, its calls of FLUSHALL, FLUSHDB and SWAPDB, and its evictions, separated by spaces, as
//     the writer last read them; a change triggers a sweep for missing keys
//   - state: empty if the copy is complete; otherwise the writer's id, a space, and its state
//   - swapped: "1" from a SWAPDB in the target until the end of the next resync, which deletes nothing; if it finds a
//     key to delete, it sets "choice" to "void" and empties "scope"
//
// The cursors of releases up to 0.2.1 lack the fields from "choice" on, those of 0.3.0 from "origin" on, and those of
// 0.4.0 and 0.5.0 from "scope" on.
package mirrortoredis
