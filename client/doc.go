// Package client is the Go client for a phonond cluster. It prefers nodes in its own region and fails over to
// others. Every error says whether the command may have been applied, and only idempotent commands are retried.
// It is built on go-redis, whose API is available through [Client.Redis].
//
// A [Process] holds locks ([Process.Lock]), [Semaphore] permits and [Reference] values in a session. If the
// process dies or is partitioned from the cluster, the cluster releases all of them; their contexts are
// cancelled first. Pass the fencing token, [Lock.Token], to the storage that a lock protects: a client that
// resumes from suspension takes a moment to notice that its lock is lost.
//
// An [Aggregator] turns the events of many processes into few database writes, and counts each event once. For merges
// other than sums, extremes and last values, a [Cache] merges updates and has each merged record stored once.
//
// Use [errors.Is] to tell errors apart: the command was not applied ([ErrNotApplied]), it may have been applied
// ([ErrUnknownOutcome]), the lock is held by others ([ErrNotAcquired]), or the lock or session is lost
// ([ErrLost], [ErrSessionLost]). A blocking call returns its context's error when the context is done.
package client
