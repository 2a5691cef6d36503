// Package everywhere implements the protocol that lets replicas in all regions serve linearizable reads of
// everywhere keys without contacting the leader. Operators select these keys by prefix. Package reads drives
// the protocol; this package performs no I/O.
//
// # Protocol
//
// A replica reads under a [Lease] from the leader, which tracks all leases in a [Ledger]. Before an everywhere
// key changes, the leader opens a write [Intent] for the key's bucket and announces it to the leaseholders,
// which then forward reads of that bucket to the leader. Once each has acknowledged the intent or its lease has
// expired, the leader proposes the write in an entry that declares the intent. After applying the entry, the
// leader closes the intent and announces the index that a replica must apply before it reads the bucket again.
//
// Two checks enforce this. The state machine rolls back a change to an everywhere key unless its entry declares
// an intent. [Lease.Allows] rejects a read whose keys have an open intent, or a closed one that the replica has
// not applied.
//
// # Why reads are linearizable
//
// Every valid leaseholder learns of an intent before its write commits. A leaseholder that has not applied the
// write either still has the intent open, or knows an index that it has not reached; in both cases it forwards
// the read. So a write is visible everywhere as soon as it is visible anywhere, and no reply has to be delayed.
//
//   - A replica measures its lease on its own clock, from before it sent the request, and shortens it to
//     allow for clock drift.
//   - The leader confirms its leadership with a quorum before each grant. A new leader waits out earlier
//     leaders' leases before its first intent becomes ready.
//   - An [Announcement] lists all open intents and accompanies every grant. A replica that has missed one
//     reads nothing until it has applied all writes whose intents are closed.
//   - If the outcome of an entry is unknown, its intents stay open until that leader's leases have expired.
//   - Key expiry needs no intent. A grant carries the cluster clock, and a replica forwards reads of keys
//     that are about to expire.
//
// A leaseholder that does not acknowledge an intent gets no renewal, so it delays writes once, by at most
// [LeaseDuration]. One that acknowledges intents but cannot apply entries delays nothing.
package everywhere

import "time"

// LeaseDuration is how long a lease lasts. The leaseholder renews it after a quarter of that.
const LeaseDuration = 2 * time.Second

// drift is the assumed bound on clock drift between nodes: one part in 50.
const drift = 50

// expiryMargin is how long before a key expires its reads go to the leader. A new leader may extrapolate the
// cluster clock from a ten-second-old entry, on a clock that runs fast.
const expiryMargin = 500 * time.Millisecond
