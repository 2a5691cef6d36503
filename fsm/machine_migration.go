package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// MigrationPlan maps keys to their groups before and after a migration. An operator starts a migration by
// changing the placement rules. Package cluster/internal/route has the only implementation.
type MigrationPlan interface {
	// Of returns the groups that own a key before and after the migration. If they differ, it also returns the
	// key's slot.
	Of(key []byte) (from, to string, slot int)
}

// migration tracks which keys a group owns. A migration proceeds in slot order: the source group closes some
// slots, and from then on rejects commands on their migrating keys. It sends these keys to their destination
// groups, which open the slots, and then deletes its own copies. A migration is immutable: commands replace it.
type migration struct {
	number uint64 // number of the latest migration
	text   string // the encoded plan: see Config.ParsePlan
	plan   MigrationPlan
	// Slot bounds for outgoing keys: slots < closed are no longer served, slots < cleared are deleted.
	closed, cleared int
	opened          []opened // progress of incoming keys, sorted by source group

	// The remaining fields are for recoveries: see machine_migration_recovery.go.

	// released is the slot below which the source has begun to delete the keys, so their targets have opened them.
	released    int
	recovery    uint64     // the group's recovery generation if it was recovered during this migration, else 0
	unconfirmed bool       // since that recovery, no outgoing key is served, because its target may have opened it
	attempts    []admitted // the latest attempt of each source group, sorted by that group
}

// opened records that this group serves the keys migrating from a source group in all slots below a bound.
type opened struct {
	from string
	slot int
}

// has reports whether group currently owns key, whether or not the key exists.
func (s *migration) has(group string, key []byte) bool {
	if s == nil {
		return true // there has never been a migration
	}
	from, to, slot := s.plan.Of(key)
	switch group {
	case from:
		return to == group || slot >= s.closed && !s.unconfirmed
	case to:
		return slot < s.openedFrom(from)
	}
	return false
}

func (s *migration) openedFrom(group string) int {
	for _, o := range s.opened {
		if o.from == group {
			return o.slot
		}
	}
	return 0
}

// WrongGroup is the redirect that a group returns for a call on keys that it does not own. The call was not
// applied.
type WrongGroup struct {
	Move   uint64 // number of the latest migration that the group has seen
	Group  string
	Closed int // the group no longer serves its outgoing keys in slots below this one
}

func (e *WrongGroup) Error() string { return "keys are migrating to another group" }

// wrongGroupPrefix starts the error reply that encodes a [WrongGroup], in cached replies and between nodes.
const wrongGroupPrefix = "ELSEWHERE "

// Reply encodes the redirect as an error reply. It never reaches a client.
func (e *WrongGroup) Reply() resp.Value {
	return resp.Err(fmt.Sprint(wrongGroupPrefix, e.Move, " ", e.Group, " ", e.Closed))
}

// CompletedReplies returns the replies up to the first call that was not executed, either because of the reply
// size limit or because of a redirect, which is returned as a [*WrongGroup] error. If byScripts is true,
// redirects are not recognized, because a script can return any error text.
func CompletedReplies(replies []resp.Value, byScripts bool) ([]resp.Value, error) {
	for i, v := range replies {
		switch {
		case v.Kind == resp.None:
			return replies[:i], nil
		case !byScripts && v.Kind == resp.Error && strings.HasPrefix(v.Str, wrongGroupPrefix):
			e := new(WrongGroup)
			if _, err := fmt.Sscan(v.Str[len(wrongGroupPrefix):], &e.Move, &e.Group, &e.Closed); err == nil {
				return replies[:i], e
			}
		}
	}
	return replies, nil
}

// isListed reports whether KEYS and SCAN show a key. An outgoing key is shown until it is deleted here, because
// its destination may not show it yet.
func (v *view) isListed(key string) bool {
	return v.owns([]byte(key)) || v.machine().migratedOut([]byte(key))
}

// misrouted reports whether a call needs a key that this group does not own. A call that uses keys without naming
// them is misrouted if its sender did not know of the latest migration, and a whole-database write also while outgoing
// keys are in transit.
func (m *machine) misrouted(cmd *commandDef, c *command.Call) bool {
	s := m.migration
	if s == nil {
		return false
	}
	// Only the sender has checked where the keys of KEYS or SORT BY are. Those that have left would seem to be missing.
	if cmd.Scatter == command.AllGroups || cmd.Patterns != nil {
		if known, ok := c.Migration(); ok && known < s.number {
			return true
		}
	}
	// A call such as FLUSHDB reaches each group at a different time. A key that migrates in between could leave its
	// source before the call gets there, and arrive after its destination has executed the call.
	if cmd.Scatter == command.AllGroups {
		return cmd.Has(command.Write|command.EveryKey) && (s.closed != s.cleared || s.awaitsAttempt())
	}
	var buf [8][]byte
	keys, _ := cmd.Keys(buf[:0], c.Args)
	return slices.ContainsFunc(keys, func(key []byte) bool { return !s.has(m.cfg.Group, key) })
}

func (m *machine) Misrouted(calls []command.Call) *WrongGroup {
	misrouted := func(c command.Call) bool { return m.misrouted(m.table.lookup(c.Args), &c) }
	if m.migration == nil || !slices.ContainsFunc(calls, misrouted) {
		return nil
	}
	return m.wrongGroup()
}

func (m *machine) wrongGroup() *WrongGroup {
	return &WrongGroup{Move: m.migration.number, Group: m.cfg.Group, Closed: m.migration.closed}
}

// migratedOut reports whether a key has migrated out of this group, or is in transit and no longer served.
func (m *machine) migratedOut(key []byte) bool {
	return m.outgoing(key) && !m.Serves(key)
}

// MigrationState is a group's progress in a migration.
type MigrationState struct {
	Number  uint64 // number of the latest migration, 0 if there was none
	Closed  int    // outgoing keys are no longer served in slots below this one
	Cleared int    // outgoing keys are deleted in all slots below this one
	Text    string // the encoded [MigrationPlan]
}

func (m *machine) Migration() (s MigrationState) {
	if m.migration != nil {
		s = MigrationState{
			Number:  m.migration.number,
			Closed:  m.migration.closed,
			Cleared: m.migration.cleared,
			Text:    m.migration.text,
		}
	}
	return s
}

func (m *machine) ClosedSlots() map[string]int {
	if m.migration == nil {
		return nil
	}
	closed := map[string]int{m.cfg.Group: m.migration.closed}
	for _, o := range m.migration.opened {
		closed[o.from] = o.slot
	}
	return closed
}

// KeyName is a key and its database.
type KeyName struct {
	DB  int
	Key string
}

func (b *backup) EachOutgoing(f func(k KeyName, to string, slot int, size int64) bool) {
	if b.m.migration == nil {
		return
	}
	var buf []byte
	more := true
	visit := func(k KeyName, size int64) bool {
		buf = append(buf[:0], k.Key...)
		if from, to, slot := b.m.migration.plan.Of(buf); from == b.m.cfg.Group && to != from {
			more = f(k, to, slot, size)
		}
		return more
	}
	for db := range b.m.ks {
		b.m.ks[db].keys.Each(func(key string, v record) bool {
			return visit(KeyName{DB: db, Key: key}, v.Bytes()+int64(len(key)))
		})
		if !more {
			return
		}
	}
	// REF.MERGE receipts and WATCH registrations migrate with their key, even if that key does not exist.
	b.m.receiptsWithoutKey()(visit)
	if more {
		b.m.eachMissingWatch(visit)
	}
}

func (b *backup) Size(k KeyName) int64 {
	if n := b.m.ks[k.DB].keys.Get([]byte(k.Key)); n != nil {
		return n.Val.Bytes() + int64(len(k.Key))
	}
	return 0
}

func (b *backup) OutgoingBytes(places MigrationPlan, sample int) map[string]int64 {
	total := map[string]int64{}
	var buf []byte
	for db := range b.m.ks {
		keys := b.m.ks[db].keys
		seen := 0
		sizes := map[string]int64{}
		keys.Each(func(key string, v record) bool {
			buf = append(buf[:0], key...)
			if from, to, _ := places.Of(buf); from == b.m.cfg.Group && to != from {
				sizes[to] += v.footprint(key)
			}
			seen++
			return seen < sample
		})
		// Keys are ordered by hash, so the first ones are a random sample, which is scaled up to the whole database.
		for to, size := range sizes {
			total[to] += int64(float64(size) * float64(keys.Len()) / float64(seen))
		}
	}
	return total
}

func (b *backup) OrphanedKeys(limit int) (list []KeyName) {
	if b.m.migration == nil {
		return nil
	}
	var buf []byte
	for db := range b.m.ks {
		b.m.ks[db].keys.Each(func(key string, _ record) bool {
			buf = append(buf[:0], key...)
			if !b.m.migration.has(b.m.cfg.Group, buf) {
				list = append(list, KeyName{DB: db, Key: key})
			}
			return len(list) < limit
		})
		if len(list) >= limit {
			break
		}
	}
	return list
}

// begins reports whether s belongs to a different migration than the earlier state.
func (s *migration) begins(before *migration) bool { return before == nil || s.number != before.number }

// closes reports whether s stops serving keys that the earlier state still served.
func (s *migration) closes(before *migration) bool {
	return s.closed > 0 && (s.begins(before) || s.closed > before.closed || s.text != before.text)
}

// fences reports whether s must interrupt local reads: a replica still in the earlier state would serve keys
// that have left the group, or report incoming keys as missing.
func (s *migration) fences(before *migration) bool { return s.begins(before) || s.closes(before) }

// commitMigration applies the staged migration state.
func (t *txn) commitMigration() {
	m, s := t.machine(), t.migration
	closes := s.closes(m.migration)
	m.migration = s
	if closes { // invalidate speculative script runs that may have read the outgoing keys
		m.version++
	}
	if closes && m.cfg.Swapped != nil { // wake the clients blocked on these keys, so that they are redirected
		for db := range command.Databases {
			m.cfg.Swapped(db, db)
		}
	}
}

func (m *machine) Serves(key []byte) bool { return m.migration.has(m.cfg.Group, key) }

// outgoing reports whether the latest migration takes a key from this group to another. The group may still serve it.
func (m *machine) outgoing(key []byte) bool {
	if m.migration == nil {
		return false
	}
	from, to, _ := m.migration.plan.Of(key)
	return from == m.cfg.Group && from != to
}

func (m *machine) Receives(key []byte) bool {
	if m.migration == nil {
		return false
	}
	from, to, _ := m.migration.plan.Of(key)
	return to == m.cfg.Group && from != to
}

func (m *machine) Ownership() string {
	s := m.migration
	if s == nil {
		return ""
	}
	closed := s.closed
	if s.unconfirmed {
		closed = AllSlots
	}
	return fmt.Sprintf("%016x", xxhash.Sum64String(fmt.Sprint(s.number, xxhash.Sum64String(s.text), closed, s.opened)))
}
