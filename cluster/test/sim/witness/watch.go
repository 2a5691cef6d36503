package witness

import (
	"slices"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// The checks of WATCH use only the keys' versions and the log's calls, and not the stamps that they test.

// named is what the writes of an entry name. Versions do not show that one entry creates and deletes a key.
type named struct {
	keys  []string
	swaps bool // the entry has a SWAPDB, or a chunked request, whose calls are unknown
	trims bool // the entry has a [fsm.TrimWatches]
}

func namedBy(e *oplog.Entry) (n named) {
	for _, q := range e.Requests {
		n.swaps = n.swaps || q.Kind == oplog.Chunk
		for _, c := range q.Calls {
			if spec := table.Lookup(c.Args); spec.Has(command.Write) && spec.Name != fsm.Watch {
				keys, _ := spec.Keys(nil, c.Args)
				for _, key := range keys {
					n.keys = append(n.keys, string(key))
				}
				n.swaps = n.swaps || strings.EqualFold(spec.Name, "swapdb")
				n.trims = n.trims || spec.Name == fsm.TrimWatches
			}
		}
	}
	return n
}

// wrote reports whether the entry that led to s has certainly written a key that its group serves.
func (s *state) wrote(db int, key []byte) bool {
	return s.parent != nil && s.parent.Serves(key) && s.Version(db, key) != s.parent.Version(db, key)
}

// mayHaveWritten is like wrote, but includes the writes that leave no trace, and those to a key in transit.
func (s *state) mayHaveWritten(db int, key []byte) bool {
	if s.parent == nil || s.StateVersion() == s.parent.StateVersion() {
		return false
	}
	before := s.parent.Version(db, key)
	after := s.Version(db, key)
	switch {
	case s.parent.Serves(key) && before != 0:
		return before != after || s.named.swaps
	case s.parent.Serves(key) || s.Serves(key):
		return s.wrote(db, key) || s.named.swaps || slices.Contains(s.named.keys, string(key))
	}
	return before != 0 && after != 0 && before != after && !s.Receives(key)
}

// statesSince returns the states of all groups that were current at or after a time.
func (w *Witness) statesSince(from time.Duration) []*state { return w.readable(&op{lost: true}, from) }

// superseded reports whether the group has been recovered since s, or without it.
func (s *state) superseded() bool { return s.generation < s.shadow.generation }

// watchBroken reports whether a watched key was written between the reply to WATCH and x. A write that a recovery may
// have separated from x does not count.
func (w *Witness) watchBroken(o *op, x execution) bool {
	db, migrated := o.client.DB, false
	for _, key := range o.watched {
		migrated = migrated || w.changedGroups(key, o.watchSent)
		for _, s := range w.statesSince(o.watchReply) {
			between := o.watchReply < s.since && s.since < x.since
			if !between || !s.wrote(db, []byte(key)) {
				continue
			}
			if !s.superseded() && !x.superseded() || x.descendsFrom(s) {
				return true
			}
		}
	}
	if migrated { // the keys have new versions
		return false
	}
	for s := x.state; s != nil && (s.until == 0 || s.until >= o.watchSent); s = s.parent {
		differs := func(key string) bool { return s.Version(db, []byte(key)) != x.before.Version(db, []byte(key)) }
		if s.since <= o.watchReply && !slices.ContainsFunc(o.watched, differs) {
			return false
		}
	}
	return true
}

// trimmedTwice reports whether any group may have dropped a registration that was made at or after a time. One trim
// cannot do so, because a new registration is in the current generation.
func trimmedTwice(states []*state, from time.Duration) bool {
	trims := map[*shadow]int{}
	for _, s := range states {
		if s.named.trims && s.since >= from {
			if trims[s.shadow]++; trims[s.shadow] == 2 {
				return true
			}
		}
	}
	return false
}

// mayAbort reports whether a watched key may have been written, has expired or has lost its registration, or a recovery
// concerns it.
func (w *Witness) mayAbort(o *op) bool {
	db, recent := o.client.DB, w.statesSince(o.watchSent)
	if len(o.watched) > 0 && trimmedTwice(recent, o.watchSent) {
		return true
	}
	learned := o.recoveries().Groups // possibly before these groups have a new state
	recovered := len(learned) > 0 || slices.ContainsFunc(recent, func(s *state) bool { return s.generation > 0 })
	lost := o.lost || o.watchLost
	for _, name := range o.watched {
		key := []byte(name)
		owners := w.readable(&op{calls: fsm.Call("GET", name), lost: lost}, o.watchSent)
		for _, s := range owners {
			if slices.Contains(learned, s.shadow.name) || o.forgotMove(s, key) {
				return true
			}
			missing := s.Version(db, key) == 0
			metRecovery := s.generation > 0 && (lost || s.shadow.recovered >= o.watchSent)
			if metRecovery || missing != (owners[0].Version(db, key) == 0) {
				return true
			}
		}
		if slices.ContainsFunc(recent, func(s *state) bool {
			return s.since >= o.watchSent && s.mayHaveWritten(db, key)
		}) {
			return true
		}
		if recovered && w.changedGroups(name, o.watchSent) {
			return true
		}
	}
	return false
}
