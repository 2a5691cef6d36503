// Package everywhere has the protocol by which replicas in all regions serve linearizable reads of covered
// keys without asking the leader. Operators name these keys by their prefixes.
//
// # Protocol
//
// A replica reads under a [Lease] from the leader, which keeps all leases in a [Ledger]. Before a covered key
// changes, the leader opens an [Intent] for the key's bucket, and announces it to the leaseholders. From then on
// they forward reads of that bucket to the leader. When each of them has acknowledged the intent, or its lease has
// expired, the leader proposes the write in an entry that declares the intent. After the entry is applied, the leader
// closes the intent, and names the index that a replica must have applied before it reads the bucket again.
//
// There are two checks. The state machine rolls back a change of a covered key unless its entry declares an intent.
// [Lease.Allows] rejects a read whose keys have an open intent, or a closed one that the replica has not applied.
//
// # Why reads are linearizable
//
// If a write is committed, every valid leaseholder had its intent before. A holder that has not applied the write
// either has the intent open, or knows an index that it has not reached. In both cases it forwards the read. So a
// write is visible everywhere as soon as it is visible anywhere, and no reply has to be delayed.
//
//   - A replica counts its lease from before its request, on its own clock. It counts less than the leader, because
//     clocks drift.
//   - The leader confirms its leadership with a quorum before each grant. A new leader waits out the leases of
//     earlier ones before its first intent is ready.
//   - An [Announcement] has all open intents, and comes with every grant. A replica that has missed one reads nothing
//     until it has applied all writes whose intents are closed.
//   - If the outcome of an entry is unknown, its intents stay open until the leases of that leadership have expired.
//   - Expiry needs no intent. A grant carries the cluster clock, and a replica forwards reads of keys that are about to expire.
//
// A holder that does not acknowledge an intent gets no renewal, so it delays writes once, by at most [LeaseDuration]. A
// holder that acknowledges intents and cannot apply entries delays nobody.
package everywhere

import "time"

// LeaseDuration is how long a lease lasts. The holder renews it after a quarter of that.
const LeaseDuration = 2 * time.Second

// drift bounds how much slower than others a clock may run: one part in drift.
const drift = 50

// expiryMargin is how long before its deadline a key is left to the leader. A new leader may continue the cluster clock
// from an entry of ten seconds ago, on a clock that runs fast.
const expiryMargin = 500 * time.Millisecond
