package fsm

import (
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Stats counts the keys, locks and references of a group. Keys that have expired count until they are deleted.
type Stats struct {
	Keys        int
	Locks       int   // held locks and semaphores, among those that LOCK.LIST shows
	Longest     int64 // age of the oldest grant in ms, or 0 if no grant's age is known
	Waiters     int   // calls that wait for a lock or for permits, once for each of their keys
	Resources   int   // resources with references
	References  int
	Completions int // final payloads of resources that are not stored yet

	DeadLetters int
	Failing     int // resources whose oldest completion has failed at least once, or that have a [refusal]
	Mismatched  int // those of Failing that wait for an operator to resolve a mismatch
	// OldestRecord is the time in ms since the first merge of the oldest record that is neither stored nor a dead
	// letter. OldestCompletion is the time since the oldest completion was queued. Both cover only tracked records: see
	// [job].
	OldestRecord, OldestCompletion int64
	// OldestUnattended is like OldestRecord, for the open generations of aggregators that no worker stores.
	OldestUnattended int64
}

func (m *machine) Stats() (sum Stats) {
	for _, s := range m.databaseStats() {
		sum = Stats{
			Keys:             sum.Keys + s.Keys,
			Locks:            sum.Locks + s.Locks,
			Longest:          max(sum.Longest, s.Longest),
			Waiters:          sum.Waiters + s.Waiters,
			Resources:        sum.Resources + s.Resources,
			References:       sum.References + s.References,
			Completions:      sum.Completions + s.Completions,
			DeadLetters:      sum.DeadLetters + s.DeadLetters,
			Failing:          sum.Failing + s.Failing,
			Mismatched:       sum.Mismatched + s.Mismatched,
			OldestRecord:     max(sum.OldestRecord, s.OldestRecord),
			OldestCompletion: max(sum.OldestCompletion, s.OldestCompletion),
			OldestUnattended: max(sum.OldestUnattended, s.OldestUnattended),
		}
	}
	return sum
}

func (m *machine) OwnSessions() int { return m.sessionRankings.own.Len() }

func (m *machine) databaseStats() (all [command.Databases]Stats) {
	for db := range all {
		r := &m.ks[db].rankings
		all[db] = Stats{
			Keys:       m.ks[db].keys.Len(),
			Locks:      r.heldLocks,
			Resources:  r.resources.Len(),
			References: r.references,
		}
		r.records.count(&all[db], m.estimatedClock(), m.Offset())
		if oldest, ok := r.locks.Min(); ok && oldest.rank < rankAgeUnknown {
			all[db].Longest = max(m.estimatedClock()-oldest.rank, 0)
		}
	}
	for _, k := range m.contendedLocks() {
		all[k.DB].Waiters += k.Waiters
	}
	return all
}

// ContendedKey is a key with queued calls.
type ContendedKey struct {
	DB      int
	Key     string
	Waiters int
}

// contendedLocks returns the locks and semaphores that have waiters, in no particular order.
func (m *machine) contendedLocks() (list []ContendedKey) {
	if m.cfg.Contended == nil {
		return nil
	}
	for _, k := range m.cfg.Contended() {
		if !strings.HasPrefix(k.Key, phononPrefix) || !strings.HasSuffix(k.Key, completionsSuffix) {
			list = append(list, k)
		}
	}
	return list
}

// lockCountsCmd implements the internal command LOCK.COUNTS, a group's part of LOCK.STATS.
func lockCountsCmd(v *view, _ [][]byte) resp.Value {
	var databases []resp.Value
	for db, s := range v.machine().databaseStats() {
		if s != (Stats{}) {
			databases = append(databases, resp.Fields(
				"db", db,
				"keys", s.Keys,
				"locks", s.Locks,
				"waiters", s.Waiters,
				"resources", s.Resources,
				"references", s.References,
				"completions", s.Completions,
				"dead-letters", s.DeadLetters,
				"failing", s.Failing,
				"oldest-record-ms", s.OldestRecord,
				"oldest-completion-ms", s.OldestCompletion,
			))
		}
	}
	return resp.Fields("sessions", v.machine().OwnSessions(), "databases", resp.List(databases...))
}
