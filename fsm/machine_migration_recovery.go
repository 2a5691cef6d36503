package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A migration moves keys in slot order. The source group closes some slots, which means that it stops serving their
// outgoing keys, and sends those keys to their target groups. Each target stores them and then opens the slots, which
// means that it starts serving them. Finally the source deletes its copies.

// A recovery takes one group back to an earlier state, while the other side of a migration keeps its own (ADR 26).
//
// A recovered source cannot tell which slots its targets have opened, so it serves no outgoing key until they have
// told it. It may then change keys that its lost replicas have sent, so the targets drop those that are not open.
//
// A recovered target cannot tell which slots its lost replicas have served. So the keys in all slots that the source
// had closed are doubtful: whichever group serves them next invalidates them, as the recovery did with its own keys.

// Attempt is the work of a source group on a migration, from one recovery of that group or the target to the next.
// The migration commands name theirs, so that none takes effect in a state that its sender has not seen.
type Attempt struct {
	Number uint64 // of the migration
	From   string // the source group, unless [Attempt.unnamed]
	// The recovery generations of the source, and of the group that gets the command.
	Source, Target uint64
}

// unnamed reports whether a has only its number. So do the commands that delete the leftovers of a settled migration,
// which belong to no attempt.
func (a Attempt) unnamed() bool { return a.From == "" }

// String returns the first argument of the attempt's commands.
func (a Attempt) String() string {
	if a.unnamed() {
		return strconv.FormatUint(a.Number, 10)
	}
	return fmt.Sprintf("%d %d %d %s", a.Number, a.Source, a.Target, a.From)
}

// parseAttempt parses the result of [Attempt.String]: "number", or "number source target from".
func parseAttempt(arg []byte) (a Attempt, ok bool) {
	fields := strings.SplitN(string(arg), " ", 4)
	numbers := []*uint64{&a.Number}
	if len(fields) == 4 {
		numbers = append(numbers, &a.Source, &a.Target)
		a.From = fields[3]
	} else if len(fields) != 1 {
		return a, false
	}
	for i, n := range numbers {
		var err error
		*n, err = strconv.ParseUint(fields[i], 10, 64)
		if err != nil {
			return a, false
		}
	}
	return a, true
}

// admitted is a target's record of the latest [Attempt] that a source has announced with MOVE.ATTEMPT. source and
// target are the recovery generations of the two groups in that attempt.
type admitted struct {
	from           string
	source, target uint64
	doubtful       int // the lost replicas of this group may have served the source's keys in slots below this one
}

// attemptOf returns the latest attempt of a source, or the zero value.
func (s *migration) attemptOf(from string) admitted {
	if i := slices.IndexFunc(s.attempts, func(a admitted) bool { return a.from == from }); i >= 0 {
		return s.attempts[i]
	}
	return admitted{}
}

// recovered reports whether the group was recovered during the migration. s may be nil.
func (s *migration) recovered() bool { return s != nil && s.recovery != 0 }

// admits reports whether a group may execute the commands of an attempt.
func (s *migration) admits(group string, a Attempt) bool {
	switch {
	case a.Number != s.number || a.Target < s.recovery:
		return false
	case a.unnamed(): // once a recovered source has announced an attempt, the command could be from before that recovery
		return !slices.ContainsFunc(s.attempts, func(known admitted) bool { return known.source != 0 })
	case a.From == group:
		return true
	}
	known := s.attemptOf(a.From)
	return known.from == a.From && known.source == a.Source && known.target == a.Target
}

// incoming returns a filter for the keys that migrate from a source to group, in the slots [start, end).
func (s *migration) incoming(group, source string, start, end int) func(key []byte) bool {
	return func(key []byte) bool {
		from, to, slot := s.plan.Of(key)
		return from == source && to == group && start <= slot && slot < end
	}
}

// receiving reports whether the group may have loaded keys that it does not serve yet. s may be nil.
func (s *migration) receiving() bool {
	return s != nil && slices.ContainsFunc(s.attempts, func(a admitted) bool { return s.openedFrom(a.from) < AllSlots })
}

// awaitsAttempt reports whether a recovered group has yet to learn who serves some of the keys that it stores.
func (s *migration) awaitsAttempt() bool {
	return s.unconfirmed || slices.ContainsFunc(s.attempts, func(a admitted) bool {
		return a.target < s.recovery && s.openedFrom(a.from) < AllSlots
	})
}

// MoveAttempt is the command with which a source's leader begins its work in each target, and MoveConfirm the one that
// reports the targets' replies to the source.
const (
	MoveAttempt = "move.attempt"
	MoveConfirm = "move.confirm"
)

// moveAttemptCmd runs in a target group, and admits an attempt unless the group knows of a later recovery of either
// side. It replies with the slot below which this group serves the source's keys.
//
//	MOVE.ATTEMPT attempt released closed [RECOVERED]
//
// The source has begun to delete its keys in the slots below released, and has stopped serving those below closed.
// RECOVERED says that the source was recovered during this migration.
func moveAttemptCmd(t *txn, args [][]byte) resp.Value {
	m := t.machine()
	a, named := parseAttempt(args[1])
	released, validReleased := parseSlot(args[2])
	closed, validClosed := parseSlot(args[3])
	valid := named && a.From != "" && validReleased && validClosed
	if !valid || m.migration == nil {
		return errtext.Migration
	}
	s, earlier := *m.migration, m.migration.attemptOf(a.From)
	if a.Number != s.number || a.Source < earlier.source || a.Target < max(s.recovery, earlier.target) {
		return errtext.Migration
	}
	next := admitted{from: a.From, source: a.Source, target: a.Target, doubtful: earlier.doubtful}
	if earlier.target < s.recovery { // the source's first attempt since this group's recovery
		next.doubtful = max(next.doubtful, closed)
	}
	if next != earlier {
		s.attempts = slices.DeleteFunc(slices.Clone(s.attempts), func(old admitted) bool { return old.from == a.From })
		s.attempts = append(s.attempts, next)
		slices.SortFunc(s.attempts, func(a, b admitted) int { return strings.Compare(a.from, b.from) })
		t.migration = &s
	}
	// The source deletes keys only after their target has opened the slots. A recovery of this group may have lost that
	// step, so repeat it.
	t.openSlots(&s, a.From, released)
	// A recovered source serves the slots that are not open here again, so copies that arrived before its recovery may
	// become stale. Drop them once, on the first attempt after that recovery.
	if sourceRecovered := len(args) > 4; sourceRecovered && earlier.source < a.Source {
		t.dropKeys(s.incoming(m.cfg.Group, a.From, s.openedFrom(a.From), AllSlots))
	}
	return resp.Int(s.openedFrom(a.From))
}

// moveConfirmCmd runs in a recovered source group, which serves no outgoing key until then. slot is the highest of the
// targets' replies to MOVE.ATTEMPT. The slots below it stay closed, even if the recovery has lost their closing.
//
//	MOVE.CONFIRM attempt slot
func moveConfirmCmd(t *txn, args [][]byte) resp.Value {
	s, ok := t.currentMigration(args)
	opened, valid := parseSlot(args[2])
	if !ok || !valid {
		return errtext.Migration
	}
	if s.unconfirmed {
		s.closed = max(s.closed, opened)
		s.unconfirmed = false
		t.migration = &s
		t.endOrphans()
	}
	return resp.OK
}

// replaceMigration ends the current migration. If a recovery has kept this group or a target from finishing it, the
// keys are brought in line with the next one: doubtful ones are invalidated, and those of other groups deleted.
func (t *txn) replaceMigration(next *migration, targetRecovered bool) {
	old, group := t.machine().migration, t.machine().cfg.Group
	if old.recovered() || targetRecovered {
		t.invalidateKeys(func(key []byte) bool { return next.has(group, key) && !old.has(group, key) })
	}
	if old.recovered() {
		t.dropKeys(func(key []byte) bool { return !next.has(group, key) })
	}
	// Drop the WATCH registrations of the keys that have left. Writes in the other group do not update them, so a key
	// that migrated back would look unchanged.
	t.migration = next
	t.unwatched = func(key []byte) bool { return !next.has(group, key) }
}

// dropKeys deletes keys that the group does not serve, with their receipts and registrations. It visits all keys, which
// is acceptable only after a recovery.
func (t *txn) dropKeys(selected func(key []byte) bool) {
	m := t.machine()
	t.quiet = true
	t.unwatched = selected
	for db := range command.Databases {
		for key := range m.ks[db].keys.Each {
			if selected([]byte(key)) {
				t.stage(db, []byte(key), true, record{})
			}
		}
	}
	for r := range m.receipts.all() {
		if selected(r.resource.nodelist()) {
			t.droppedReceipts = append(t.droppedReceipts, r)
		}
	}
}

// LatestMigration is the cluster's latest migration at the time of a recovery.
type LatestMigration struct {
	Number uint64 // 0 if there has been none
	Began  uint64 // the number under which it began, which differs while it is being halted
	Text   string
	Plan   MigrationPlan
	Moving bool // keys may still change groups; if not, Plan moves none
}

// joinMigration brings a recovered state up to the cluster's latest migration, which it may have missed. Otherwise the
// group would serve keys that have left it, or take its old copies for current when they migrate back.
func (m *machine) joinMigration(latest LatestMigration) {
	next := &migration{number: latest.Number, text: latest.Text, plan: latest.Plan}
	switch own := m.Migration().Number; {
	case latest.Number == 0, own > latest.Number:
		return
	case !latest.Moving:
		next.closed = AllSlots
		next.cleared = AllSlots
	case own >= latest.Began:
		same := *m.migration
		same.unconfirmed = false // the lost replicas may have served the outgoing keys, so these are invalidated too
		m.migration = &same
		return
	}
	t := &m.tx
	t.reset(m, 0)
	t.dropKeys(func(key []byte) bool { return !next.has(m.cfg.Group, key) })
	t.migration = next
	t.endOrphans()
	t.commit()
}

// fenceMigration makes a recovered group reject the commands of earlier attempts, and withhold its outgoing keys.
func (m *machine) fenceMigration(r Recovery) {
	if r.Generation != 0 && r.Migration.Moving && m.migration.number <= r.Migration.Number {
		s := *m.migration
		s.recovery = r.Generation
		s.unconfirmed = true
		m.migration = &s
	}
}
