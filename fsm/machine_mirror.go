package fsm

import (
	"phonond/fsm/changefeed"
	"phonond/fsm/internal/datatype"
	"phonond/fsm/internal/dict"
)

// This file is the state machine's side of a mirror, an external Redis to which keys are copied in the background. The
// machine lists each changed key in a [changefeed.Feed]. The mirror takes keys from that feed, and reads an image of
// each: its current value, with its expiry and version.

// change returns the change that the current command makes to a key.
func (m *machine) change(db int, key string) changefeed.Change {
	return changefeed.Change{DB: db, Key: key, Version: m.version, Index: m.applyingIndex, Clock: m.clock}
}

// feedChange adds a key that has just been changed or deleted to c. old is its previous item, or nil.
func (m *machine) feedChange(c *changefeed.Feed, db int, key string, old *dict.Item[record]) {
	if !c.Covers(db, key) {
		return
	}
	// The feed may ask for the previous value, so that the mirror can send only the difference for a large key. If the
	// result is nil, the new value is sent whole.
	c.Add(m.change(db, key), func() changefeed.Image {
		// The collection may have been edited in place, if the feed began to want old values during the command.
		if old == nil || len(m.tx.edits) > 0 && m.owns(&old.Val) {
			return nil
		}
		if old.Val.Bytes() < c.MinKept || m.expired(&old.Val) || old.Val.held() {
			return nil
		}
		return m.imageOf(&old.Val)
	})
}

func (m *machine) Image(db int, key string) (i changefeed.Image, ok bool) {
	n := m.ks[db].keys.Get([]byte(key))
	if n == nil || m.expired(&n.Val) {
		return nil, false
	}
	return m.imageOf(&n.Val), true
}

func (m *machine) imageOf(e *record) changefeed.Image {
	return datatype.NewImage(e.Value, e.feedKey(), m.instant())
}

func (e *record) feedKey() datatype.KeyInfo {
	return datatype.KeyInfo{Expiry: e.expiry(), Version: e.revision.version(), Held: e.held()}
}

func (m *machine) Images(db int, cursor uint64, count int, f func(key string, i changefeed.Image)) (next uint64) {
	return m.ks[db].keys.Scan(cursor, count, func(key string, e record) {
		if !m.expired(&e) {
			f(key, m.imageOf(&e))
		}
	})
}

func (m *machine) Summaries(db int, cursor uint64, count int, f func(key string, s changefeed.Summary)) (next uint64) {
	return m.ks[db].keys.Scan(cursor, count, func(key string, e record) {
		if !m.expired(&e) {
			f(key, datatype.NewSummary(e.Value, e.feedKey(), m.instant()))
		}
	})
}

func (m *machine) DeletedSince(db int, since uint64) bool {
	for _, version := range m.deletions.byHash {
		if version > since {
			return true
		}
	}
	return m.ReplacedSince(db, since)
}

// ReplacedSince checks all databases, because SWAPDB records only those that receive keys.
func (m *machine) ReplacedSince(_ int, since uint64) bool {
	for _, version := range m.deletions.byDatabase {
		if version > since {
			return true
		}
	}
	return false
}

// held reports whether a key has a lock record, or is a string with a TTL that SET NX or similar has stored.
func (e *record) held() bool { return e.lock() != nil || e.plain() != nil && e.expiry() != 0 }
