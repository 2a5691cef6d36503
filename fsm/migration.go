package fsm

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/errtext"
	"phonond/fsm/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// MigrationPlan maps keys to their groups before and after a migration. An operator starts a migration by
// changing the placement rules. Package cluster/route has the only implementation.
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
		return to == group || slot >= s.closed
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
			// The text may be a script's own error: nodes before 0.3.0 do not mark script replies.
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

// misrouted reports whether a call needs a key that this group does not own. Whole-database writes count as
// misrouted while any keys are in transit.
func (m *machine) misrouted(cmd *commandDef, args [][]byte) bool {
	s := m.migration
	if s == nil {
		return false
	}
	if cmd.Scatter == command.AllGroups {
		return cmd.Has(command.Write|command.EveryKey) && s.closed != s.cleared
	}
	var buf [8][]byte
	keys, _ := cmd.Keys(buf[:0], args)
	return slices.ContainsFunc(keys, func(key []byte) bool { return !s.has(m.cfg.Group, key) })
}

func (m *machine) Misrouted(calls []command.Call) *WrongGroup {
	if m.migration == nil || !slices.ContainsFunc(calls, func(c command.Call) bool { return m.misrouted(m.table.lookup(c.Args), c.Args) }) {
		return nil
	}
	return m.wrongGroup()
}

func (m *machine) wrongGroup() *WrongGroup {
	return &WrongGroup{m.migration.number, m.cfg.Group, m.migration.closed}
}

// migratedOut reports whether a key has migrated out of this group, or is in transit and no longer served.
func (m *machine) migratedOut(key []byte) bool {
	if m.migration == nil {
		return false
	}
	from, to, slot := m.migration.plan.Of(key)
	return from == m.cfg.Group && to != from && slot < m.migration.closed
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
		s = MigrationState{m.migration.number, m.migration.closed, m.migration.cleared, m.migration.text}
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
	on := true
	visit := func(k KeyName, size int64) bool {
		buf = append(buf[:0], k.Key...)
		if from, to, slot := b.m.migration.plan.Of(buf); from == b.m.cfg.Group && to != from {
			on = f(k, to, slot, size)
		}
		return on
	}
	for db := range b.m.ks {
		b.m.ks[db].keys.Each(func(key string, v record) bool { return visit(KeyName{db, key}, v.Bytes()+int64(len(key))) })
		if !on {
			return
		}
	}
	b.m.receiptsWithoutKey()(visit)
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
		keys, seen, sizes := b.m.ks[db].keys, 0, map[string]int64{}
		keys.Each(func(key string, v record) bool {
			buf = append(buf[:0], key...)
			if from, to, _ := places.Of(buf); from == b.m.cfg.Group && to != from {
				sizes[to] += v.footprint(key)
			}
			seen++
			return seen < sample
		})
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
				list = append(list, KeyName{db, key})
			}
			return len(list) < limit
		})
		if len(list) >= limit {
			break
		}
	}
	return list
}

// MoveLoad is the command that loads a block from [Backup.MigrationBlocks].
const MoveLoad = "move.load"

// MovePart is [MoveLoad] for a value that spans several blocks. It requires feature level 6.
const MovePart = "move.part"

// The migration commands are version-gated: the first release does not support them.
var migrationCommands = group("server",
	write("move.begin", 3, 0, moveBeginCmd, "number places", "Starts a migration of keys between groups.").flags(command.Internal),
	write("move.close", 3, 0, moveCloseCmd, "number slot", "Closes the outgoing keys in all slots below the given one. Replies with the highest fencing token so far.").
		flags(command.Internal),
	write("move.room", 1, 0, func(*txn, [][]byte) resp.Value { return resp.OK }, "", "Fails if the group has no capacity for more keys.").
		flags(command.Internal|command.DenyOOM),
	write(MoveLoad, 3, 0, moveLoadCmd, "number block", "Stores keys migrated from another group.").flags(command.Internal),
	write(MovePart, -5, 0, movePartCmd, "number database key block [version]", "Stores a part of a migrated key, unless the key has changed since the previous part. Replies with its new version.").
		flags(command.Internal),
	write(MoveReceipts, 3, 0, moveReceiptsCmd, "number chunk", "Stores REF.MERGE receipts migrated from another group.").flags(command.Internal),
	write("move.open", -4, 0, moveOpenCmd, "number group slot [database key version ...]", "Opens the keys incoming from a group, in all slots below the given one, unless a listed key has changed.").
		flags(command.Internal),
	write("move.clear", -4, 0, moveClearCmd, "number slot database [key ...]", "Deletes migrated keys. A nonzero slot declares that none remain in the slots below it.").
		flags(command.Internal),
	write("move.settle", 3, 0, moveSettleCmd, "number places", "Finishes a migration in a group that missed part of it. Keys owned by other groups must then be deleted.").flags(command.Internal),
	write(MoveHalt, 3, 0, moveHaltCmd, "number places", "Halts the previous migration. Replies with each source group and the slot below which its keys are open here.").
		flags(command.Internal),
	read("move.state", 1, 0, moveStateCmd, "", "Returns the number of the latest migration, and the slots below which outgoing keys are closed and deleted.").
		flags(command.Internal),
)

// currentMigration returns the current migration, if its number matches the call's first argument.
func (t *txn) currentMigration(args [][]byte) (s migration, ok bool) {
	n, err := strconv.ParseUint(string(args[1]), 10, 64)
	if t.machine().migration == nil || err != nil || t.machine().migration.number != n {
		return s, false
	}
	return *t.machine().migration, true
}

func (m *machine) parsePlan(text string) (MigrationPlan, error) {
	if m.cfg.ParsePlan == nil {
		return nil, errors.New("this group does not support migration")
	}
	return m.cfg.ParsePlan(text)
}

func parseSlot(arg []byte) (slot int, ok bool) {
	n, ok := numeric.ParseInt(arg)
	return int(n), ok && n >= 0 && n <= AllSlots
}

func parseDatabase(arg []byte) (db int, ok bool) {
	n, ok := numeric.ParseInt(arg)
	return int(n), ok && n >= 0 && n < command.Databases
}

// AllSlots is the number of slots, and so the exclusive upper bound of a slot range.
const AllSlots = 1 << 14

func moveBeginCmd(t *txn, args [][]byte) resp.Value {
	n, err := strconv.ParseUint(string(args[1]), 10, 64)
	if old := t.machine().migration; old != nil && old.number >= n {
		return resp.OK // this migration has already started
	}
	s := migration{number: n, text: string(args[2])}
	if err == nil {
		s.plan, err = t.machine().parsePlan(s.text)
	}
	if err != nil {
		return errtext.Migration
	}
	t.migration = &s
	return resp.OK
}

// moveSettleCmd sets a group's key ownership after a migration that it did not complete, because the migration
// was halted or the group was recovered from an earlier state. The plan in the argument moves no keys.
func moveSettleCmd(t *txn, args [][]byte) resp.Value {
	n, err := strconv.ParseUint(string(args[1]), 10, 64)
	s := migration{number: n, text: string(args[2]), closed: AllSlots}
	if err == nil {
		s.plan, err = t.machine().parsePlan(s.text)
	}
	old := t.machine().migration
	if err != nil || old != nil && old.number > n {
		return errtext.Migration
	}
	if old == nil || old.number != n || old.text != s.text {
		t.migration = &s
		t.endOrphans()
	}
	return resp.OK
}

// MoveHalt is the command that starts the cancellation of a migration. It requires feature level 5.
const MoveHalt = "move.halt"

// moveHaltCmd increments the migration's number and changes nothing else. This fences leaders that are still
// working on the migration: the group rejects their commands, so the progress that it reports here is final.
func moveHaltCmd(t *txn, args [][]byte) resp.Value {
	n, err := strconv.ParseUint(string(args[1]), 10, 64)
	s, old := migration{text: string(args[2])}, t.machine().migration
	switch {
	case err != nil, old != nil && old.number > n:
		return errtext.Migration
	case old != nil && old.number+1 >= n:
		s = *old
	default: // the migration never started in this group
		if s.plan, err = t.machine().parsePlan(s.text); err != nil {
			return errtext.Migration
		}
	}
	if s.number != n {
		s.number = n
		t.migration = &s
	}
	var list []resp.Value
	for _, o := range s.opened {
		list = append(list, resp.Str(o.from), resp.Int(o.slot))
	}
	return resp.List(list...)
}

func moveCloseCmd(t *txn, args [][]byte) resp.Value {
	s, ok := t.currentMigration(args)
	slot, valid := parseSlot(args[2])
	if !ok || !valid {
		return errtext.Migration
	}
	if slot > s.closed {
		s.closed = slot
		t.migration = &s
	}
	return resp.Int64(int64(t.machine().LastToken()))
}

func moveOpenCmd(t *txn, args [][]byte) resp.Value {
	s, ok := t.currentMigration(args)
	slot, valid := parseSlot(args[3])
	if !ok || !valid || (len(args)-4)%3 != 0 {
		return errtext.Migration
	}
	for last := range slices.Chunk(args[4:], 3) {
		if db, known := parseDatabase(last[0]); !known {
			return errtext.Migration
		} else if t.overwritten(&s, db, last[1], last[2]) {
			return errtext.Overwritten
		}
	}
	from := string(args[2])
	if slot > s.openedFrom(from) {
		s.opened = slices.DeleteFunc(slices.Clone(s.opened), func(o opened) bool { return o.from == from })
		s.opened = append(s.opened, opened{from, slot})
		slices.SortFunc(s.opened, func(a, b opened) int { return strings.Compare(a.from, b.from) })
		t.migration = &s
		t.endOrphans()
	}
	return resp.OK
}

// moveLoadCmd skips keys that this group already serves. They are sent again if the source group changes its
// leader, and may have been written here meanwhile.
func moveLoadCmd(t *txn, args [][]byte) resp.Value {
	s, ok := t.currentMigration(args)
	if !ok {
		return errtext.Migration
	}
	items, err := Block(args[2]).content()
	if err != nil {
		return errtext.BackupItem
	}
	return t.load(items, func(key string) bool { return !s.has(t.machine().cfg.Group, []byte(key)) }, true)
}

// movePartCmd keeps the parts of a deposed leader and those of its successor apart. Both may be sending the same
// value, and a first part replaces it while later parts append to it. So each later part, and finally move.open,
// names the version that its sender's previous part has left.
func movePartCmd(t *txn, args [][]byte) resp.Value {
	s, ok := t.currentMigration(args)
	db, known := parseDatabase(args[2])
	if !ok || !known || len(args) > 6 {
		return errtext.Migration
	}
	if len(args) == 6 && t.overwritten(&s, db, args[3], args[5]) {
		return errtext.Overwritten
	}
	if reply := moveLoadCmd(t, [][]byte{args[0], args[1], args[4]}); reply.IsError() {
		return reply
	}
	return resp.Int64(int64(t.machine().version) + int64(len(t.keys))) // each staged key takes the next version
}

// overwritten reports whether an incoming key that is not open yet has another version than the given one. A
// missing key has expired or been flushed, and later parts do not bring it back.
func (t *txn) overwritten(s *migration, db int, key, version []byte) bool {
	e := t.findIn(db, key)
	return e != nil && !s.has(t.machine().cfg.Group, key) && strconv.FormatUint(e.revision.version(), 10) != string(version)
}

// moveClearCmd deletes migrated keys without notifications, because for clients they still exist, in another
// group.
func moveClearCmd(t *txn, args [][]byte) resp.Value {
	s, ok := t.currentMigration(args)
	slot, valid := parseSlot(args[2])
	db, known := parseDatabase(args[3])
	if !ok || !valid || slot > s.closed || !known {
		return errtext.Migration
	}
	t.quiet = true
	t.expect(len(args) - 4)
	for _, key := range args[4:] {
		if !s.has(t.machine().cfg.Group, key) && t.findIn(db, key) != nil {
			t.stage(db, key, true, record{})
		}
	}
	if slot > s.cleared {
		s.cleared = slot
		t.migration = &s
	}
	return resp.OK
}

func moveStateCmd(v *view, _ [][]byte) resp.Value {
	s := v.machine().Migration()
	return resp.List(resp.Int64(int64(s.Number)), resp.Int(s.Closed), resp.Int(s.Cleared))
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
	return fmt.Sprintf("%016x", xxhash.Sum64String(fmt.Sprint(s.number, xxhash.Sum64String(s.text), s.closed, s.opened)))
}
