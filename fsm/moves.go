package fsm

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Places says in which groups keys live before and after a move. Operators begin a move when they change the rules by
// which keys are placed. Package cluster/route has the only implementation.
type Places interface {
	// Of returns the group that a key lives in before the move, and the one that it lives in afterwards. If these are two, it
	// also returns the key's slot.
	Of(key []byte) (from, to string, slot int)
}

// moves says which keys a group has. A move goes slot by slot: the group closes some slots, and from then on rejects
// commands for the keys in them that move. It sends these keys to their new groups, which open the slots. Then it deletes
// its copies. It is immutable: a command replaces it.
type moves struct {
	number uint64 // of the latest move
	text   string // what Config.Places has parsed
	places Places
	// closed and cleared are slots: the keys that move out of this group are closed in all slots below closed, and
	// deleted in all slots below cleared.
	closed, cleared int
	opened          []opened // sorted by group
}

// opened says up to which slot a group has opened the keys of another one.
type opened struct {
	from string
	slot int
}

// has reports whether the group has a key now, or would have it if it existed.
func (s *moves) has(group string, key []byte) bool {
	if s == nil {
		return true // no move has ever begun
	}
	from, to, slot := s.places.Of(key)
	switch group {
	case from:
		return to == group || slot >= s.closed
	case to:
		return slot < s.openedFrom(from)
	}
	return false
}

func (s *moves) openedFrom(group string) int {
	for _, o := range s.opened {
		if o.from == group {
			return o.slot
		}
	}
	return 0
}

// Elsewhere is what a group returns for a call whose keys live in another group. Nothing was applied then.
type Elsewhere struct {
	Move   uint64 // the number of the latest move that the group knows
	Group  string
	Closed int // the group has closed the keys that leave it, in all slots below
}

func (e *Elsewhere) Error() string { return "keys are being moved to another group" }

// elsewherePrefix begins the reply that stands for an Elsewhere in the state of a group and between nodes.
const elsewherePrefix = "ELSEWHERE "

// Reply returns that reply. No client gets it.
func (e *Elsewhere) Reply() resp.Value {
	return resp.Err(fmt.Sprint(elsewherePrefix, e.Move, " ", e.Group, " ", e.Closed))
}

// Answered returns the replies of a group up to the first call that has none, because it had no room, or because the keys live in
// another group, which the error says. byScripts says that scripts are among the calls: clients choose the text of their replies, so no
// text means anything.
func Answered(replies []resp.Value, byScripts bool) ([]resp.Value, error) {
	for i, v := range replies {
		switch {
		case v.Kind == resp.None:
			return replies[:i], nil
		case !byScripts && v.Kind == resp.Error && strings.HasPrefix(v.Str, elsewherePrefix):
			// Nodes before release 0.3.0 do not mark the replies of scripts, so this may be one.
			e := new(Elsewhere)
			if _, err := fmt.Sscan(v.Str[len(elsewherePrefix):], &e.Move, &e.Group, &e.Closed); err == nil {
				return replies[:i], e
			}
		}
	}
	return replies, nil
}

// shows reports whether a key is listed. A key that leaves the group is listed until it is deleted here: until then it may
// not be listed in its new group.
func (v *View) shows(key string) bool {
	return v.m.moves == nil || v.m.moves.has(v.m.cfg.Group, []byte(key)) || v.m.GaveAway([]byte(key))
}

// lacks reports whether the group does not have all keys of a call. It does not have all keys of a database while any of
// them are on their way to another group.
func (m *Machine) lacks(cmd *Command, args [][]byte) bool {
	s := m.moves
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

// Lacks returns nil if the group has all keys of calls. The caller holds off Apply.
func (m *Machine) Lacks(calls []command.Call) *Elsewhere {
	if m.moves == nil || !slices.ContainsFunc(calls, func(c command.Call) bool { return m.lacks(m.cfg.Table.Lookup(c.Args), c.Args) }) {
		return nil
	}
	return m.elsewhere()
}

func (m *Machine) elsewhere() *Elsewhere {
	return &Elsewhere{m.moves.number, m.cfg.Group, m.moves.closed}
}

// GaveAway reports whether a key lived in this group, and has moved to another one or is about to. The caller holds off
// Apply.
func (m *Machine) GaveAway(key []byte) bool {
	if m.moves == nil {
		return false
	}
	from, to, slot := m.moves.places.Of(key)
	return from == m.cfg.Group && to != from && slot < m.moves.closed
}

// MoveState says how far a group is with a move.
type MoveState struct {
	Number  uint64 // of the latest move, 0 if there was none
	Closed  int    // the slots below are closed for keys that move out of the group
	Cleared int    // and these keys are deleted in the slots below
	Text    string // where keys live, as [Places]
}

// Moves returns how far the group is with the latest move. The caller holds off Apply.
func (m *Machine) Moves() (s MoveState) {
	if m.moves != nil {
		s = MoveState{m.moves.number, m.moves.closed, m.moves.cleared, m.moves.text}
	}
	return s
}

// ClosedSlots returns, for each group of which this one knows it, a slot below which that group has closed the keys that leave
// it in the latest move. The caller holds off Apply.
func (m *Machine) ClosedSlots() map[string]int {
	if m.moves == nil {
		return nil
	}
	closed := map[string]int{m.cfg.Group: m.moves.closed}
	for _, o := range m.moves.opened {
		closed[o.from] = o.slot
	}
	return closed
}

// KeyName is a key and its database.
type KeyName struct {
	DB  int
	Key string
}

// Leaves calls f for the keys that live in this group and move to another one, or have just done so, until f returns
// false. size is about the memory that the key takes. Node lists that do not exist are included if their resources have
// receipts: see [Backup.ReceiptChunks].
func (b *Backup) Leaves(f func(k KeyName, to string, slot int, size int64) bool) {
	if b.m.moves == nil {
		return
	}
	var buf []byte
	on := true
	visit := func(k KeyName, size int64) bool {
		buf = append(buf[:0], k.Key...)
		if from, to, slot := b.m.moves.places.Of(buf); from == b.m.cfg.Group && to != from {
			on = f(k, to, slot, size)
		}
		return on
	}
	for db := range b.m.ks {
		b.m.ks[db].keys.each(func(key string, v record) bool { return visit(KeyName{db, key}, v.size()+int64(len(key))) })
		if !on {
			return
		}
	}
	b.m.receiptsWithoutKey()(visit)
}

// LeavingBytes returns about how much memory the keys take that would leave this group, by their new groups. It looks at up to sample
// keys of each database. They are in the order of a keyed hash, so these stand for the others.
func (b *Backup) LeavingBytes(places Places, sample int) map[string]int64 {
	total := map[string]int64{}
	var buf []byte
	for db := range b.m.ks {
		keys, seen, sizes := b.m.ks[db].keys, 0, map[string]int64{}
		keys.each(func(key string, v record) bool {
			buf = append(buf[:0], key...)
			if from, to, _ := places.Of(buf); from == b.m.cfg.Group && to != from {
				sizes[to] += v.bytes(key)
			}
			seen++
			return seen < sample
		})
		for to, size := range sizes {
			total[to] += int64(float64(size) * float64(keys.len()) / float64(seen))
		}
	}
	return total
}

// Strangers returns up to limit keys that the group has stored, and that live in other groups.
func (b *Backup) Strangers(limit int) (list []KeyName) {
	if b.m.moves == nil {
		return nil
	}
	var buf []byte
	for db := range b.m.ks {
		b.m.ks[db].keys.each(func(key string, _ record) bool {
			buf = append(buf[:0], key...)
			if !b.m.moves.has(b.m.cfg.Group, buf) {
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

// MoveLoad is the name of the command that takes the blocks of [Backup.MoveBlocks].
const MoveLoad = "move.load"

// The first release does not know these commands. Nodes propose them only at a feature level at which all nodes do.
var moveCommands = group("server",
	write("move.begin", 3, 0, moveBeginCmd, "number places", "Begins a move of keys between groups.").flags(command.Internal),
	write("move.close", 3, 0, moveCloseCmd, "number slot", "Closes the keys that leave the group, in all slots below this one. Replies with the highest fencing token so far.").
		flags(command.Internal),
	write("move.room", 1, 0, func(*Tx, [][]byte) resp.Value { return resp.OK }, "", "Fails if the group has no room for more keys.").
		flags(command.Internal|command.DenyOOM),
	write(MoveLoad, 3, 0, moveLoadCmd, "number block", "Stores keys that come from another group.").flags(command.Internal),
	write(MoveReceipts, 3, 0, moveReceiptsCmd, "number chunk", "Stores receipts of REF.MERGE that come from another group.").flags(command.Internal),
	write("move.open", 4, 0, moveOpenCmd, "number group slot", "Opens the keys that come from a group, in all slots below this one.").flags(command.Internal),
	write("move.clear", -4, 0, moveClearCmd, "number slot database [key ...]", "Deletes keys that have left the group. With slot, which may be 0, no others are left in the slots below.").
		flags(command.Internal),
	write("move.settle", 3, 0, moveSettleCmd, "number places", "Ends a move in a group that has missed a part of it. Its keys that live elsewhere are then to be deleted.").flags(command.Internal),
	write(MoveHalt, 3, 0, moveHaltCmd, "number places", "Stops the move before this one where it is. Replies with the groups whose keys are open here, each with the slot below which they are.").
		flags(command.Internal),
	read("move.state", 1, 0, moveStateCmd, "", "How far the group is: the number of the latest move, and the slots below which keys are closed, and deleted.").
		flags(command.Internal),
)

var errMove = resp.Err("ERR another move of keys is under way, or the arguments are wrong")

// move returns the present move if it has the number in the first argument.
func (t *Tx) move(args [][]byte) (s moves, ok bool) {
	n, err := strconv.ParseUint(string(args[1]), 10, 64)
	if t.m.moves == nil || err != nil || t.m.moves.number != n {
		return s, false
	}
	return *t.m.moves, true
}

func (m *Machine) parsePlaces(text string) (Places, error) {
	if m.cfg.Places == nil {
		return nil, errors.New("no keys move here")
	}
	return m.cfg.Places(text)
}

func parseSlot(arg []byte) (slot int, ok bool) {
	n, ok := parseInt(arg)
	return int(n), ok && n >= 0 && n <= AllSlots
}

// AllSlots is the slot after the last one.
const AllSlots = 1 << 14

func moveBeginCmd(t *Tx, args [][]byte) resp.Value {
	n, err := strconv.ParseUint(string(args[1]), 10, 64)
	if old := t.m.moves; old != nil && old.number >= n {
		return resp.OK // it has begun already
	}
	s := moves{number: n, text: string(args[2])}
	if err == nil {
		s.places, err = t.m.parsePlaces(s.text)
	}
	if err != nil {
		return errMove
	}
	t.moves = &s
	return resp.OK
}

// moveSettleCmd tells a group which keys it has after a move that it has not completed: the move was halted, or the group was
// recovered from a state before its end. In places, no key moves.
func moveSettleCmd(t *Tx, args [][]byte) resp.Value {
	n, err := strconv.ParseUint(string(args[1]), 10, 64)
	s := moves{number: n, text: string(args[2]), closed: AllSlots}
	if err == nil {
		s.places, err = t.m.parsePlaces(s.text)
	}
	old := t.m.moves
	if err != nil || old != nil && old.number > n {
		return errMove
	}
	if old == nil || old.number != n || old.text != s.text {
		t.moves = &s
		t.endOrphans()
	}
	return resp.OK
}

// MoveHalt is the name of the command with which the cancellation of a move begins. It needs feature level 5.
const MoveHalt = "move.halt"

// moveHaltCmd gives a move the next number and changes nothing else. That fences the leaders that still work on the move: the
// group rejects their commands, so its reply stays true.
func moveHaltCmd(t *Tx, args [][]byte) resp.Value {
	n, err := strconv.ParseUint(string(args[1]), 10, 64)
	s, old := moves{text: string(args[2])}, t.m.moves
	switch {
	case err != nil, old != nil && old.number > n:
		return errMove
	case old != nil && old.number+1 >= n:
		s = *old
	default: // the move has not begun here
		if s.places, err = t.m.parsePlaces(s.text); err != nil {
			return errMove
		}
	}
	if s.number != n {
		s.number = n
		t.moves = &s
	}
	var list []resp.Value
	for _, o := range s.opened {
		list = append(list, resp.Str(o.from), resp.Int(o.slot))
	}
	return resp.List(list...)
}

func moveCloseCmd(t *Tx, args [][]byte) resp.Value {
	s, ok := t.move(args)
	slot, valid := parseSlot(args[2])
	if !ok || !valid {
		return errMove
	}
	if slot > s.closed {
		s.closed = slot
		t.moves = &s
	}
	return resp.Int64(int64(t.m.LastToken()))
}

func moveOpenCmd(t *Tx, args [][]byte) resp.Value {
	s, ok := t.move(args)
	slot, valid := parseSlot(args[3])
	if !ok || !valid {
		return errMove
	}
	from := string(args[2])
	if slot > s.openedFrom(from) {
		s.opened = slices.DeleteFunc(slices.Clone(s.opened), func(o opened) bool { return o.from == from })
		s.opened = append(s.opened, opened{from, slot})
		slices.SortFunc(s.opened, func(a, b opened) int { return strings.Compare(a.from, b.from) })
		t.moves = &s
		t.endOrphans()
	}
	return resp.OK
}

// moveLoadCmd skips keys that the group has already. They come a second time if the leader of the other group has changed,
// and may have been changed here since.
func moveLoadCmd(t *Tx, args [][]byte) resp.Value {
	s, ok := t.move(args)
	if !ok {
		return errMove
	}
	items, err := Block(args[2]).content()
	if err != nil {
		return errBackupItem
	}
	return t.load(items, func(key string) bool { return !s.has(t.m.cfg.Group, []byte(key)) }, true)
}

// moveClearCmd deletes keys without a trace: for clients, they are still there, in another group.
func moveClearCmd(t *Tx, args [][]byte) resp.Value {
	s, ok := t.move(args)
	slot, valid := parseSlot(args[2])
	db, known := parseInt(args[3])
	if !ok || !valid || slot > s.closed || !known || db < 0 || db >= Databases {
		return errMove
	}
	t.quiet = true
	t.expect(len(args) - 4)
	for _, key := range args[4:] {
		if !s.has(t.m.cfg.Group, key) && t.findIn(int(db), key) != nil {
			t.stage(int(db), key, true, record{})
		}
	}
	if slot > s.cleared {
		s.cleared = slot
		t.moves = &s
	}
	return resp.OK
}

func moveStateCmd(v *View, _ [][]byte) resp.Value {
	s := v.m.Moves()
	return resp.List(resp.Int64(int64(s.Number)), resp.Int(s.Closed), resp.Int(s.Cleared))
}

// begins reports whether s belongs to another move than the state before it.
func (s *moves) begins(before *moves) bool { return before == nil || s.number != before.number }

// closes reports whether s closes keys that were open in the state before it.
func (s *moves) closes(before *moves) bool {
	return s.closed > 0 && (s.begins(before) || s.closed > before.closed || s.text != before.text)
}

// fences reports whether the state before s answers for keys that s does not: those that were closed, or those
// that are to come, which it takes for deleted.
func (s *moves) fences(before *moves) bool { return s.begins(before) || s.closes(before) }

// commitMoves applies a change of moves.
func (t *Tx) commitMoves() {
	m, s := t.m, t.moves
	closes := s.closes(m.moves)
	m.moves = s
	if closes { // a script that has read any of these keys on a copy of the state must not change anything
		m.version++
	}
	if closes && m.cfg.Swapped != nil { // clients that wait for these keys have to wait in another group
		for db := range Databases {
			m.cfg.Swapped(db, db)
		}
	}
}
