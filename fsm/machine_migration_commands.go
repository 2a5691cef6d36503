package fsm

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A migration moves keys from a source group to target groups, one range of slots at a time. After MOVE.BEGIN, the main
// steps for each range are:
//
//	MOVE.CLOSE  the source stops serving the keys
//	MOVE.LOAD   a target stores them, but does not serve them yet
//	MOVE.OPEN   the target starts to serve them
//	MOVE.CLEAR  the source deletes its copies
//
// So no key is served by two groups at once. The argument number names the migration, and in these steps also the
// sender's [Attempt], so that a group can reject commands that are out of date. The argument places is an encoded
// [MigrationPlan].

// MoveLoad is the command that loads a block from [Backup.MigrationBlocks].
const MoveLoad = "move.load"

// MovePart is [MoveLoad] for a value that spans several blocks.
const MovePart = "move.part"

var migrationCommands = cmddef.Group("server",
	write("move.begin", 3, 0, moveBeginCmd, "number places", "Starts a migration of keys between groups.").
		Flags(command.Internal),
	write(MoveAttempt, -4, 0, moveAttemptCmd, "attempt released closed [RECOVERED]",
		"Admits a source's attempt, and fences its earlier ones. Replies with the slot below which its keys are open here.").
		Flags(command.Internal),
	write(MoveConfirm, 3, 0, moveConfirmCmd, "attempt slot",
		"Lets a recovered source serve its outgoing keys from the given slot on.").
		Flags(command.Internal),
	write("move.close", 3, 0, moveCloseCmd, "number slot",
		"Closes the outgoing keys in all slots below the given one. Replies with the highest fencing token so far.").
		Flags(command.Internal),
	write("move.room", 1, 0, func(*txn, [][]byte) resp.Value { return resp.OK }, "",
		"Fails if the group has no capacity for more keys.").
		Flags(command.Internal|command.DenyOOM),
	write(MoveLoad, 3, 0, moveLoadCmd, "number block", "Stores keys migrated from another group.").
		Flags(command.Internal),
	write(MovePart, -5, 0, movePartCmd, "number database key block [version]",
		"Stores a part of a migrated key, unless the key has changed since the previous part. Replies with its new version.").
		Flags(command.Internal),
	write(MoveReceipts, 3, 0, moveReceiptsCmd, "number chunk",
		"Stores REF.MERGE receipts migrated from another group.").
		Flags(command.Internal),
	write(MoveWatches, 3, 0, moveWatchesCmd, "number chunk",
		"Stores the registrations of watched keys migrated from another group.").
		Flags(command.Internal),
	write("move.open", -4, 0, moveOpenCmd, "number group slot [database key version ...]",
		"Opens the keys incoming from a group, in all slots below the given one, unless a listed key has changed.").
		Flags(command.Internal),
	write("move.clear", -4, 0, moveClearCmd, "number slot database [key ...]",
		"Deletes migrated keys. A nonzero slot declares that none remain in the slots below it.").
		Flags(command.Internal),
	write("move.settle", -3, 0, moveSettleCmd, "number places [RECOVERED]",
		"Finishes a migration in a group that missed part of it. Keys owned by other groups must then be deleted.").
		Flags(command.Internal),
	write(MoveHalt, 3, 0, moveHaltCmd, "number places",
		"Halts the previous migration. Replies with each source group and the slot below which its keys are open here.").
		Flags(command.Internal),
	read("move.state", 1, 0, moveStateCmd, "",
		"Returns the number of the latest migration, the slots below which outgoing keys are closed, deleted and released, and the last fencing token if the group was recovered meanwhile.").
		Flags(command.Internal),
)

// currentMigration returns the current migration, if the call's first argument names it and an attempt that it admits.
func (t *txn) currentMigration(args [][]byte) (s migration, ok bool) {
	current := t.machine().migration
	a, ok := parseAttempt(args[1])
	if !ok || current == nil || !current.admits(t.machine().cfg.Group, a) {
		return s, false
	}
	return *current, true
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

// moveBeginCmd implements MOVE.BEGIN number places.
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
	t.replaceMigration(&s, false)
	return resp.OK
}

// moveSettleCmd sets a group's key ownership after a migration that it did not complete, because the migration
// was halted or the group was recovered from an earlier state. The plan in the argument moves no keys.
// RECOVERED says that a target was recovered, whose lost replicas may have served the keys that this group reopens.
//
//	MOVE.SETTLE number places [RECOVERED]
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
		t.replaceMigration(&s, len(args) > 3)
		t.endOrphans()
	}
	return resp.OK
}

// MoveHalt is the command that starts the cancellation of a migration.
const MoveHalt = "move.halt"

// moveHaltCmd increments the migration's number and changes nothing else. This fences leaders that are still
// working on the migration: the group rejects their commands, so the progress that it reports here is final.
//
//	MOVE.HALT number places
func moveHaltCmd(t *txn, args [][]byte) resp.Value {
	n, err := strconv.ParseUint(string(args[1]), 10, 64)
	s := migration{text: string(args[2])}
	old := t.machine().migration
	switch {
	case err != nil, old != nil && old.number > n:
		return errtext.Migration
	case old != nil && old.number+1 >= n: // the migration to halt is number n-1, or already n after a retry
		s = *old
		if s.number != n {
			s.number = n
			t.migration = &s
		}
	default: // the migration never started in this group
		s.plan, err = t.machine().parsePlan(s.text)
		if err != nil {
			return errtext.Migration
		}
		s.number = n
		t.replaceMigration(&s, false)
	}
	var list []resp.Value
	for _, o := range s.opened {
		list = append(list, resp.Str(o.from), resp.Int(o.slot))
	}
	return resp.List(list...)
}

// moveCloseCmd implements MOVE.CLOSE number slot.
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

// moveOpenCmd implements MOVE.OPEN number group slot [database key version ...].
func moveOpenCmd(t *txn, args [][]byte) resp.Value {
	s, ok := t.currentMigration(args)
	slot, valid := parseSlot(args[3])
	if !ok || !valid || (len(args)-4)%3 != 0 {
		return errtext.Migration
	}
	for triple := range slices.Chunk(args[4:], 3) {
		database, key, version := triple[0], triple[1], triple[2]
		if db, known := parseDatabase(database); !known {
			return errtext.Migration
		} else if t.overwritten(&s, db, key, version) {
			return errtext.Overwritten
		}
	}
	t.openSlots(&s, string(args[2]), slot)
	return resp.OK
}

// openSlots starts to serve the keys that a source has sent in the slots below end. s is a copy of the current
// migration.
func (t *txn) openSlots(s *migration, from string, end int) {
	start := s.openedFrom(from)
	if end <= start {
		return
	}
	// If this group was recovered, its lost replicas may already have served the slots below doubtful, and granted
	// locks that the source's copies do not show. Those keys are invalidated, as the recovery did with the group's own.
	if doubtful := min(s.attemptOf(from).doubtful, end); start < doubtful {
		t.invalidateKeys(s.incoming(t.machine().cfg.Group, from, start, doubtful))
	}
	s.opened = slices.DeleteFunc(slices.Clone(s.opened), func(o opened) bool { return o.from == from })
	s.opened = append(s.opened, opened{from: from, slot: end})
	slices.SortFunc(s.opened, func(a, b opened) int { return strings.Compare(a.from, b.from) })
	t.migration = s
	t.endOrphans()
}

// moveLoadCmd skips keys that this group already serves. They are sent again if the source group changes its
// leader, and may have been written here meanwhile.
//
//	MOVE.LOAD number block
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
//
//	MOVE.PART number database key block [version]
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
	if e == nil || s.has(t.machine().cfg.Group, key) {
		return false
	}
	return strconv.FormatUint(e.revision.version(), 10) != string(version)
}

// moveWatchesCmd skips the keys that this group already serves, as [moveLoadCmd] does.
//
//	MOVE.WATCHES number chunk
func moveWatchesCmd(t *txn, args [][]byte) resp.Value {
	if _, ok := t.currentMigration(args); !ok {
		return errtext.Migration
	}
	for d := codec.NewBytesDecoder(args[2]); d.More(); {
		name, r := decodeWatch(d)
		if d.Err != nil {
			return errtext.Migration
		}
		// The name is one byte for the database, followed by the key.
		if key := name[1:]; !t.owns([]byte(key)) {
			t.watches = append(t.watches, stagedWatch{dbKey: dbKey{db: int(name[0]), key: key}, registration: r})
		}
	}
	return resp.OK
}

// moveClearCmd deletes migrated keys without notifications, because for clients they still exist, in another
// group.
//
//	MOVE.CLEAR number slot database [key ...]
func moveClearCmd(t *txn, args [][]byte) resp.Value {
	s, ok := t.currentMigration(args)
	slot, valid := parseSlot(args[2])
	db, known := parseDatabase(args[3])
	if !ok || !valid || slot > s.closed || !known {
		return errtext.Migration
	}
	t.quiet = true
	t.expect(len(args) - 4)
	released := s.released
	for _, key := range args[4:] {
		if !s.has(t.machine().cfg.Group, key) && t.findIn(db, key) != nil {
			t.stage(db, key, true, record{})
			// A key is deleted only after its target has opened its slot. Record that, because a recovery of the target
			// may lose the step: see [moveAttemptCmd].
			if slot == 0 && len(s.attempts) > 0 {
				_, _, keySlot := s.plan.Of(key)
				released = max(released, min(keySlot+1, s.closed))
			}
		}
	}
	if slot > s.cleared || released > s.released {
		s.cleared = max(s.cleared, slot)
		s.released = released
		t.migration = &s
	}
	return resp.OK
}

// moveStateCmd implements MOVE.STATE. Its reply is this list:
//
//	number closed cleared [released [last-token]]
func moveStateCmd(v *view, _ [][]byte) resp.Value {
	s := v.machine().Migration()
	state := []resp.Value{resp.Int64(int64(s.Number)), resp.Int(s.Closed), resp.Int(s.Cleared)}
	switch m := v.machine(); { // the optional fields must be absent unless they are needed
	case m.migration.recovered():
		state = append(state, resp.Int(m.migration.released), resp.Int64(int64(m.LastToken())))
	case m.migration != nil && m.migration.released > 0:
		state = append(state, resp.Int(m.migration.released))
	}
	return resp.List(state...)
}
