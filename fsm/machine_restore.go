package fsm

import (
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/codec"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// An in-place restore replaces the keys with a given prefix by those of a backup, while the cluster keeps running. The
// backup arrives in blocks of items. An item is a key with its value, or a further fragment of a large value.

// An in-place restore is a two-phase commit (ADR 35). Each group first stages the backup's items alongside its
// live keys. It deletes keys only after all items are staged, and from then on needs neither extra capacity nor
// outside input to finish.

// RestorePhase is a group's progress in an in-place restore.
type RestorePhase byte

// The phases of an in-place restore, in order.
const (
	RestoreNone     RestorePhase = iota
	RestoreStaging               // backup items are being staged; clients are unaffected
	RestoreFenced                // commands on the keys that will be replaced fail with [ErrRestoring]
	RestorePrepared              // all items are staged
	RestoreApplying              // keys are being replaced; the restore cannot be aborted
)

// stagedRestore is a group's state in an in-place restore. It is immutable: commands replace it.
type stagedRestore struct {
	RestoreState
	number uint64 // identifies the restore; a later restore has a higher number
	block  uint64 // number of the last block that was staged
	// The staged items, in chunks. Hashes of reference holders (node lists) are applied after all other keys.
	keys, nodelists chunkList
	deleted         keyCursor // progress of deleting the live keys
	// stored is the key of the last applied item, or nil if that item was skipped. More fragments of its value
	// may follow.
	stored *dbKey
}

// RestoreState describes the in-place restore in progress in a group.
type RestoreState struct {
	ID     string
	Prefix string // prefix of the keys to replace
	Phase  RestorePhase
}

func (m *machine) Restoring() RestoreState {
	if m.restoring == nil {
		return RestoreState{}
	}
	return m.restoring.RestoreState
}

// The restore commands.
const (
	RestoreBegin   = "restore.begin"
	RestoreStage   = "restore.stage"
	RestoreFence   = "restore.fence"
	RestorePrepare = "restore.prepare"
	RestoreApply   = "restore.apply"
	RestoreAbort   = "restore.abort"
	RestoreID      = "restore.id"
	RestoreCompare = "restore.compare"
)

// Only the commands that add data are rejected when memory or disk space is short, so a restore can always be
// finished or aborted.
var restoreCommands = cmddef.Group("server",
	write(RestoreBegin, 4, 0, restoreBeginCmd, "id number prefix",
		"Starts an in-place restore, replacing any with a lower number.").
		Flags(command.Internal),
	write(RestoreStage, 4, 0, restoreStepCmd(restoreStageCmd), "id block items",
		"Stages the items of a block, unless a block with this number or a higher one is staged. Number 0 is always staged.").
		Flags(command.Internal|command.DenyOOM),
	write(RestoreFence, 2, 0, restoreStepCmd(restoreTo(RestoreFenced)), "id",
		"Rejects calls on the keys that the restore replaces.").
		Flags(command.Internal),
	write(RestorePrepare, 2, 0, restoreStepCmd(restoreTo(RestorePrepared)), "id", "Marks all items as staged.").
		Flags(command.Internal),
	write(RestoreApply, 2, 0, restoreStepCmd(restoreApplyCmd), "id",
		"Replaces a batch of keys. Replies 1 if more remain.").
		Flags(command.Internal),
	write(RestoreAbort, 2, 0, restoreAbortCmd, "id", "Drops the staged items, unless keys are already being replaced.").
		Flags(command.Internal),
	read(RestoreID, 1, 0, restoreIDCmd, "", "Returns the id of the in-place restore in progress, or an empty string.").
		Flags(command.Internal),
	read(RestoreCompare, 3, 0, restoreCompareCmd, "prefix cursor",
		"Counts a page of the keys that an in-place restore would delete, and lists those that are held.").
		Flags(command.Internal),
)

// ErrRestoreEnded is the reply to a command of a restore that was cancelled or superseded. phononctl matches on
// the start of its text.
var ErrRestoreEnded = resp.Err("ERR this restore has ended: it was cancelled, or another one has begun since")

// restoreBeginCmd implements RESTORE.BEGIN id number prefix.
func restoreBeginCmd(t *txn, args [][]byte) resp.Value {
	number, err := strconv.ParseUint(string(args[2]), 10, 64)
	switch old := t.machine().restoring; {
	case err != nil || len(args[1]) == 0:
		return resp.ErrSyntax
	case old == nil:
	case old.ID == string(args[1]):
		return resp.OK
	case old.Phase == RestoreApplying:
		return resp.Err("TRYAGAIN an earlier restore is being applied")
	case old.number >= number:
		return ErrRestoreEnded
	}
	t.restoring = &stagedRestore{
		RestoreState: RestoreState{ID: string(args[1]), Prefix: string(args[3]), Phase: RestoreStaging},
		number:       number,
	}
	return resp.OK
}

// restoreStepCmd wraps f as a command that updates the restore named by its first argument. f gets a copy of
// the restore state, which is stored unless f fails.
func restoreStepCmd(f func(t *txn, s *stagedRestore, args [][]byte) resp.Value) writeFunc {
	return func(t *txn, args [][]byte) resp.Value {
		if t.machine().restoring == nil || t.machine().restoring.ID != string(args[1]) {
			return ErrRestoreEnded
		}
		s := *t.machine().restoring
		reply := f(t, &s, args)
		if !reply.IsError() {
			t.restoring = &s
		}
		return reply
	}
}

func restoreTo(phase RestorePhase) func(*txn, *stagedRestore, [][]byte) resp.Value {
	return func(_ *txn, s *stagedRestore, _ [][]byte) resp.Value {
		s.Phase = max(s.Phase, phase)
		return resp.OK
	}
}

// restoreStageCmd stages the items of a block, and replies with the number of keys. It decodes them first, so
// that applying them cannot fail.
//
//	RESTORE.STAGE id block items
func restoreStageCmd(t *txn, s *stagedRestore, args [][]byte) resp.Value {
	block, err := strconv.ParseUint(string(args[2]), 10, 64)
	items, itemsErr := splitItems(args[3])
	if err != nil || itemsErr != nil {
		return errtext.BackupItem
	}
	// Applying a node list queues its resource's payload for processing, so the payload must be there by then. Node
	// lists are therefore kept apart, and applied last.
	keyItems, nodelistItems := SplitNodelists(items)
	keys := appendItems(nil, keyItems)
	nodelists := appendItems(nil, nodelistItems)
	count := 0
	for _, i := range items {
		if !i.More {
			count++
		}
	}
	for _, err := range backupItems(slices.Concat(keys, nodelists), t.hasher()) {
		if err != nil {
			return errtext.BackupItem
		}
	}
	switch {
	case block != 0 && block <= s.block: // a retry: the block is already staged
	case s.Phase >= RestorePrepared:
		return ErrRestoreEnded
	default:
		s.block = block
		s.keys = s.keys.with(string(keys))
		s.nodelists = s.nodelists.with(string(nodelists))
	}
	return resp.Int(count)
}

// restoreAbortCmd implements RESTORE.ABORT id.
func restoreAbortCmd(t *txn, args [][]byte) resp.Value {
	if s := t.machine().restoring; s != nil && s.ID == string(args[1]) && s.Phase != RestoreApplying {
		t.restoring = &stagedRestore{} // the zero value ends the restore; nil would mean no change
	}
	return resp.OK
}

func restoreIDCmd(v *view, _ [][]byte) resp.Value { return resp.Str(v.machine().Restoring().ID) }

// commitRestore makes the restore state that a command has left in t.restoring the machine's.
func (t *txn) commitRestore() {
	m := t.machine()
	fences := t.restoring.fences(t.machine().restoring)
	m.restoring = t.restoring
	if m.restoring.Phase == RestoreNone {
		m.restoring = nil
	}
	if fences && m.cfg.Swapped != nil { // wake the clients blocked on these keys, so that they get ErrRestoring
		for db := range command.Databases {
			m.cfg.Swapped(db, db)
		}
	}
}

// bytes estimates the memory of the staged items.
func (s *stagedRestore) bytes() int64 {
	if s == nil {
		return 0
	}
	return s.keys.bytes + s.nodelists.bytes
}

func encodeRestoring(e *codec.Encoder, s *stagedRestore) {
	if s == nil {
		e.Byte(byte(RestoreNone))
		return
	}
	e.Byte(byte(s.Phase))
	e.Text(s.ID)
	e.Text(s.Prefix)
	for _, n := range []uint64{s.number, s.block, uint64(s.deleted.db), s.deleted.hash} {
		e.Uvarint(n)
	}
	if s.stored == nil {
		e.Byte(command.Databases) // an impossible database stands for no key
	} else {
		e.Byte(byte(s.stored.db))
		e.Text(s.stored.key)
	}
	for _, chunks := range [][]string{s.keys.chunks, s.nodelists.chunks} {
		e.Uvarint(uint64(len(chunks)))
		for _, chunk := range chunks {
			e.Text(chunk)
			e.Spill()
		}
	}
}

func decodeRestoring(d *codec.Decoder) *stagedRestore {
	s := &stagedRestore{}
	s.Phase = RestorePhase(d.Byte())
	if s.Phase == RestoreNone {
		return nil
	}
	s.ID = d.Text()
	s.Prefix = d.Text()
	s.number = d.Uvarint()
	s.block = d.Uvarint()
	deleted := d.Uvarint()
	hash := d.Uvarint()
	stored := d.Byte()
	if d.Err == nil && (s.Phase > RestoreApplying || deleted > command.Databases || stored > command.Databases) {
		d.Failf("invalid restore state: phase %d, deletion cursor in database %d, last stored key in database %d",
			s.Phase, deleted, stored)
	}
	s.deleted = (keyCursor{db: int(deleted), hash: hash})
	if stored < command.Databases {
		s.stored = &dbKey{db: int(stored), key: d.Text()}
	}
	for _, chunks := range []*chunkList{&s.keys, &s.nodelists} {
		for range d.Repeat {
			*chunks = chunks.with(d.Text())
		}
	}
	return s
}

// ErrRestoring is the reply to a call on a key that an in-place restore is replacing. The call was not applied. Its
// text must not change, because nodes recognize it by that.
var ErrRestoring = resp.Err("LOADING phonond restores this key from a backup; phononctl status says more")

// fences reports whether restore state s rejects commands that the earlier state still allowed.
func (s *stagedRestore) fences(before *stagedRestore) bool {
	return s.Phase >= RestoreFenced && (before == nil || before.Phase < RestoreFenced)
}

// RestoreCovers reports whether an in-place restore of prefix replaces key. A resource's pending payloads
// (completions) and modification count are restored with the resource. Its references are not, because those
// without a session are indistinguishable from stale ones.
func RestoreCovers(prefix, key string) bool {
	if strings.HasPrefix(key, prefix) {
		return true
	}
	name, ok := ResourceOf(key)
	if !ok || !strings.HasPrefix(name, prefix) {
		return false
	}
	return strings.HasSuffix(key, completionsSuffix) || strings.HasSuffix(key, ".times_modified")
}

func (s *stagedRestore) covers(key []byte) bool { return RestoreCovers(s.Prefix, string(key)) }

// mayCover reports whether the restore may replace a key that a pattern of SORT names. It judges by the text before
// the '*', and takes all auxiliary keys of a covered resource for covered.
func (s *stagedRestore) mayCover(pattern []byte) bool {
	head, _, _ := strings.Cut(string(pattern), "*")
	overlaps := func(prefix string) bool { return strings.HasPrefix(head, prefix) || strings.HasPrefix(prefix, head) }
	return overlaps(s.Prefix) || overlaps(phononPrefix+s.Prefix)
}

func (m *machine) Fenced(calls ...command.Call) bool {
	return m.restoring != nil && slices.ContainsFunc(calls, func(c command.Call) bool {
		return m.fenced(m.table.lookup(c.Args), &c)
	})
}

// fenced reports whether a call must fail with [ErrRestoring], because it may use a key that is being replaced.
func (m *machine) fenced(cmd *commandDef, c *command.Call) bool {
	s := m.restoring
	switch {
	case s == nil || s.Phase < RestoreFenced || !cmd.ArityOK(len(c.Args)):
		return false
	case cmd.Has(command.Internal) && cmd.Write == nil:
		return false // allow internal reads, such as the key versions for WATCH
	case cmd.Has(command.EveryKey) && cmd.Scatter == command.AllGroups:
		return cmd.Write != nil || s.Phase == RestoreApplying // KEYS and SCAN are allowed until keys are being replaced
	case cmd.Patterns != nil && !m.legacyUnfencedPatterns() && slices.ContainsFunc(cmd.Patterns(c.Args), s.mayCover):
		return true
	}
	var buf [8][]byte
	keys, _ := cmd.Keys(buf[:0], c.Args)
	if cmd.Has(command.EveryKey) { // the command may touch a key of the same name in another database
		return slices.ContainsFunc(keys, s.covers)
	}
	return slices.ContainsFunc(keys, func(key []byte) bool { return m.fencedKey(c.DB, key) })
}

// fencedKey reports whether an in-place restore rejects calls on a key. Locks are not replaced, so their
// holders can renew and release them.
func (m *machine) fencedKey(db int, key []byte) bool {
	s := m.restoring
	if s == nil || s.Phase < RestoreFenced || !s.covers(key) {
		return false
	}
	e := (&view{untracked: m}).findIn(db, key)
	// Only a live lock is exempt. The key that the restore has stored last does not count as one, because more
	// fragments of its value may follow.
	return e == nil || !e.IsString() || !e.held() || s.stores(db, string(key))
}
