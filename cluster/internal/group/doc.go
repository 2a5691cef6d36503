// Package group runs one replica of a Raft group together with its state machine. Requests enter through
// [Group.Submit]. The package never decides which group owns a key, and never forwards or retries a request: that is
// package route's job. The system group and the region groups differ only in their command tables.
// It uses no other area: its connections to peers come in through [Config].
//
// # Components
//
// A [Group] owns and wires these components. Each imports only those below it, and none imports the group.
//
//	scripts     runs Lua on a fork of the state, and proposes its effects
//	waiters     holds blocked calls, and puts them into the entries that may serve them
//	sessions    tracks keep-alives, and proposes the expiry of sessions
//	reads       confirms the leadership for linearizable reads; holds read leases
//	proposer    batches requests into log entries, and answers them with their outcomes
//	admission   rejects requests for which there is no memory or disk space
//	leadership  begins and ends the periods in which this replica serves as leader
//	lockstats   counts lock events, and wakes the calls that wait for one
//	applied     holds the state machine, and the lock that guards it
//	watchdog    notices that the Raft loop or the apply loop is stuck
//	raftshim    wraps hashicorp/raft
//
// The packages answer, everywhere and pacer hold types that the components share. This package itself applies entries
// ([applier]), takes snapshots ([snapshotter]) and changes the group's members ([membership]).
// Package groupapi defines requests and results, and package storage opens the files. Packages grouptest and leadertest
// are test harnesses.
//
// # Lock order
//
// A goroutine takes locks only in the order of this list, and never two of one level.
//
//  1. membership.slot admits one membership change or leadership transfer. It alone is held while waiting for the
//     network.
//  2. applied.State's lock guards the state machine. It is held for writing to apply an entry, to restore a snapshot,
//     and to copy the state for a snapshot or for the proposer's preview. It is not reentrant, not even for reading.
//  3. waiters' table.mu guards the blocked calls. Taking it under the state's lock makes "check the state, then wait"
//     atomic with respect to Apply.
//  4. Every other lock is a leaf, which guards the fields of its own type: proposer.Queue, scripts.Runner, a batch of
//     scripts, the running scripts, sessions.Expirer, the ReadIndex rounds, reads.Lease, admission.Controller,
//     lockstats.Tracker, its listeners, the callbacks of applied.State.WhenApplied, the ledger and the lease of
//     package everywhere, and [logEnds]. The locks of raftshim and hashicorp/raft lie below all of these.
//
// The current leadership, the next deadline and the everywhere keys are atomic, and can be read under any lock.
//
// A request's callback may submit another request, so components call it after they have released their locks.
package group
