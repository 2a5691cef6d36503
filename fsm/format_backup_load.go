package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// OpenBackup is the command that starts a backup. It is read-only, so only the leader executes it.
const OpenBackup = "backup.open"

var backupCommands = cmddef.Group("server",
	read(OpenBackup, 1, 0, openBackupCmd, "",
		"Takes a backup of the group, keeps it until it is read, and replies with how to fetch it.").
		Flags(command.Internal|command.Clock),
)

func openBackupCmd(v *view, _ [][]byte) resp.Value {
	if v.machine().cfg.OpenBackup == nil || v.tx != nil {
		return resp.ErrInternal
	}
	if v.machine().Restoring().Phase == RestoreApplying {
		return errtext.Incomplete
	}
	return v.machine().cfg.OpenBackup(v.machine().Backup())
}

// ErrBlock is returned for a block that is corrupt or has an unsupported format.
var ErrBlock = errors.New("fsm: invalid backup block")

// BackupItem is an item of a block: a key, or a continuation of a key's value.
type BackupItem struct {
	DB   int
	Key  []byte
	More bool   // the item continues the value of the previous item
	Lock bool   // the key is a lock, a semaphore, or a hash that the REF.* commands maintain
	Held bool   // the key is a lock of any kind: Lock is set, or it is a SET NX string with a TTL
	Ends int64  // absolute expiry in Unix ms; 0 if there is none, or if it is a remaining TTL
	Raw  []byte // the encoded item; [RestoreKeys] accepts any concatenation of them
}

// Expired reports whether the key has expired at now (Unix ms). Expired keys are not loaded.
func (i *BackupItem) Expired(now int64) bool { return i.Ends != 0 && i.Ends <= now }

// Nodelist reports whether the item is part of a node list, the hash of a resource's reference holders.
func (i *BackupItem) Nodelist() bool {
	return bytes.HasPrefix(i.Key, []byte(phononPrefix)) && bytes.HasSuffix(i.Key, []byte(nodelistSuffix))
}

// Memory estimates the memory that each item of the block takes once loaded.
func (b Block) Memory() (sizes []int64, err error) {
	content, err := b.content()
	if err != nil {
		return nil, err
	}
	for item, err := range backupItems(content, dict.Hasher{}) {
		if err != nil {
			return nil, err
		}
		item.record.setExpiry(expiry.At(item.deadline)) // only its presence matters
		sizes = append(sizes, item.record.footprint(item.key))
	}
	if len(sizes) != countItems(content) {
		return nil, fmt.Errorf("%w: item length does not match its contents", ErrBlock)
	}
	return sizes, nil
}

// content verifies the block's version and checksum, and returns the encoded items.
func (b Block) content() ([]byte, error) {
	n := len(b) - blockTrailer
	switch {
	case n < 1 || binary.BigEndian.Uint64(b[n:]) != xxhash.Sum64(b[:n]):
		return nil, fmt.Errorf("%w: checksum mismatch", ErrBlock)
	case b[0] != BackupVersion:
		return nil, fmt.Errorf("%w: unsupported format version %d, want %d", ErrBlock, b[0], BackupVersion)
	}
	return b[1:n], nil
}

// Items returns the items of the block without decoding their values.
func (b Block) Items() ([]BackupItem, error) {
	content, err := b.content()
	if err != nil {
		return nil, err
	}
	return splitItems(content)
}

// splitItems splits encoded items without decoding their values. An item starts as follows. A continuation has no
// deadline.
//
//	length (uvarint) | kind and flags (1) | database (1) | key length (uvarint) | key | deadline (varint)
func splitItems(rest []byte) (list []BackupItem, err error) {
	for len(rest) > 0 {
		length, used := binary.Uvarint(rest)
		if used <= 0 || length > uint64(len(rest)-used) {
			return nil, fmt.Errorf("%w: item %d is truncated", ErrBlock, len(list))
		}
		end := used + int(length)
		item := rest[used:end]
		if len(item) < 3 {
			return nil, fmt.Errorf("%w: item %d is too short", ErrBlock, len(list))
		}
		size, m := binary.Uvarint(item[2:])
		if m <= 0 || size > uint64(len(item)-2-m) {
			return nil, fmt.Errorf("%w: key of item %d is truncated", ErrBlock, len(list))
		}
		flags, db := item[0], item[1]
		keyStart := 2 + m
		keyEnd := keyStart + int(size)

		ends := int64(0)
		if flags&(moreBit|ttlBit) == 0 {
			ends, _ = binary.Varint(item[keyEnd:])
		}
		held := flags&(lockBit|ttlBit) != 0 || flags&plainLockBit != 0 && ends != 0
		list = append(list, BackupItem{
			Ends: ends,
			DB:   int(db),
			Key:  item[keyStart:keyEnd],
			More: flags&moreBit != 0,
			Lock: flags&lockBit != 0,
			Held: held,
			Raw:  rest[:end],
		})
		rest = rest[end:]
	}
	return list, nil
}

// Only returns a block with only the items for which want returns true, and the number of these items.
func (b Block) Only(want func(BackupItem) bool) (Block, int, error) {
	items, err := b.Items()
	if err != nil {
		return nil, 0, err
	}
	items = slices.DeleteFunc(items, func(i BackupItem) bool { return !want(i) })
	return BlockOf(items), len(items), nil
}

// WithDeadlines returns a block in which each SET NX string that was due to expire before the given time has that
// deadline in place of its remaining TTL, so that a restore does not revive it. taken is the time of the block's
// content. Both are in Unix ms.
func (b Block) WithDeadlines(taken, before int64) (Block, error) {
	items, err := b.Items()
	if err != nil {
		return nil, err
	}
	changed := false
	for n, i := range items {
		_, used := binary.Uvarint(i.Raw)
		item := i.Raw[used:]
		if item[0]&(ttlBit|lockBit|moreBit) != ttlBit {
			continue
		}
		_, used = binary.Uvarint(item[2:])
		keyEnd := 2 + used + len(i.Key)
		ttl, used := binary.Varint(item[keyEnd:])
		if used <= 0 || ttl >= before-taken {
			continue
		}
		item = slices.Concat(item[:keyEnd], binary.AppendVarint(nil, taken+ttl), item[keyEnd+used:])
		item[0] &^= ttlBit
		items[n].Raw = append(binary.AppendUvarint(nil, uint64(len(item))), item...)
		changed = true
	}
	if !changed {
		return b, nil
	}
	return BlockOf(items), nil
}

// BlockOf returns a block that contains the items.
func BlockOf(items []BackupItem) Block {
	b := appendItems(Block{BackupVersion}, items)
	return binary.BigEndian.AppendUint64(b, xxhash.Sum64(b))
}

func appendItems(b []byte, items []BackupItem) []byte {
	for _, i := range items {
		b = append(b, i.Raw...)
	}
	return b
}

// SplitNodelists separates node lists (hashes of reference holders) from other keys. A restore stores them
// last, because that step queues the resource's payload for processing, so the payload must already be there.
func SplitNodelists(items []BackupItem) (keys, nodelists []BackupItem) {
	for _, i := range items {
		if i.Nodelist() {
			nodelists = append(nodelists, i)
		} else {
			keys = append(keys, i)
		}
	}
	return keys, nodelists
}

// countItems returns the number of encoded items in items.
func countItems(items []byte) (n int) {
	for ; len(items) > 0; n++ {
		length, used := binary.Uvarint(items)
		if used <= 0 || length > uint64(len(items)-used) {
			break
		}
		items = items[used+int(length):]
	}
	return n
}

// expect preallocates for n staged keys, so that a command with thousands of keys does not regrow the index
// repeatedly.
func (t *txn) expect(n int) {
	if t.index == nil && len(t.keys) == 0 && n > fewKeys {
		t.keys = slices.Grow(t.keys, n)
		t.index = make(map[dbKey]int, n)
	}
}

// BackupCounts summarizes the contents of blocks.
type BackupCounts struct {
	Keys       int `json:"keys"`
	Locks      int `json:"locks"` // number of locks that are held
	Semaphores int `json:"semaphores"`
	References int `json:"references"` // number of references that belong to a session
}

// Count decodes all items of a block and adds them to the counts.
func (b Block) Count(c *BackupCounts) error {
	content, err := b.content()
	if err != nil {
		return err
	}
	for item, err := range backupItems(content, dict.Hasher{}) {
		switch l := item.record.lock(); {
		case err != nil:
			return err
		case item.more:
			continue
		case l == nil:
		case l.mode == references:
			c.References += l.holders.Len()
			if l.timer() != nil { // the node list's timer is stored as a holder, but is not a reference
				c.References--
			}
		case l.mode == semaphore:
			c.Semaphores++
		case l.mode != completions && l.holders.Len() > 0:
			c.Locks++
		}
		c.Keys++
	}
	return nil
}

// backupItem is a decoded item.
type backupItem struct {
	db       int
	key      string
	more     bool   // the item continues the value of the key
	deadline int64  // in Unix ms, or 0 for never
	isTTL    bool   // the deadline is a remaining TTL
	absolute bool   // see absoluteBit
	record   record // without its expiry
	// sessions are the holders' sessions. Their ids lack the "@group" suffix.
	sessions []sessionState
}

// backupItems decodes a sequence of items.
func backupItems(b []byte, h dict.Hasher) iter.Seq2[backupItem, error] {
	return func(yield func(backupItem, error) bool) {
		d := codec.NewBytesDecoder(b)
		for d.More() {
			item := decodeBackupItem(d, h)
			if d.Err != nil {
				yield(item, fmt.Errorf("%w: key %q: %w", ErrBlock, item.key, d.Err))
				return
			}
			if !yield(item, nil) {
				return
			}
		}
	}
}

func decodeBackupItem(d *codec.Decoder, h dict.Hasher) (i backupItem) {
	d.Uvarint() // skip the length of the item
	b := d.Byte()
	i.more = b&moreBit != 0
	i.isTTL = b&ttlBit != 0
	i.absolute = b&absoluteBit != 0
	k := object.Kind(b &^ (lockBit | plainLockBit | ttlBit | moreBit | absoluteBit))
	i.db = int(d.Byte())
	i.key = d.Text()
	if i.db >= command.Databases {
		d.Failf("database %d out of range", i.db)
	}
	if !i.more {
		var has extras
		i.deadline = d.Varint()
		i.record.token = d.Uvarint()
		if b&lockBit != 0 {
			has.lock = decodeLock(d)
			for range d.Repeat {
				i.sessions = append(i.sessions, sessionState{
					id:     d.Text(),
					ttl:    d.Varint(),
					name:   d.Text(),
					meta:   d.Text(),
					client: d.Text(),
				})
			}
		}
		if b&plainLockBit != 0 {
			has.plain = decodePlainLock(d)
		}
		i.record.setExtras(has)
	}
	i.record.Value = object.Decode(d, k, h, false)
	return i
}

// loadBackupCmd stores the backup items in its first argument.
func loadBackupCmd(t *txn, args [][]byte) resp.Value {
	return t.load(args[1], func(string) bool { return true }, false)
}

// load stores the items whose keys satisfy wanted. If migrating is true, they come from another group of this
// cluster, and holders keep their sessions.
func (t *txn) load(items []byte, wanted func(key string) bool, migrating bool) resp.Value {
	keys := 0
	back := t.db
	defer func() { t.db = back }()
	t.expect(countItems(items))
	for i, err := range backupItems(items, t.hasher()) {
		if err != nil {
			return errtext.BackupItem
		}
		if !wanted(i.key) {
			continue
		}
		t.db = i.db
		if i.more {
			if !t.continueValue([]byte(i.key), &i.record) {
				return errtext.BackupItem
			}
			continue
		}
		if t.loadKey(&i, migrating) {
			keys++
		}
	}
	return resp.Int(keys)
}

// loadKey stores a key. It returns false if the key has expired since the backup was taken.
func (t *txn) loadKey(i *backupItem, migrating bool) bool {
	e := i.record
	has := e.extras()
	switch {
	case i.deadline == 0:
	case i.isTTL:
		has.expiry = expiry.At(t.now() + i.deadline)
	default:
		passed := false
		has.expiry, passed = t.expiryOf(i.deadline)
		if passed {
			return false
		}
		// The key had a TTL in its source group, which was converted to a wall time only for the transfer.
		if migrating && !i.absolute {
			has.expiry = expiry.At(t.instant().ClockOf(has.expiry))
		}
	}
	if has.plain != nil {
		has.plain = &plainLock{
			client:   has.plain.client,
			since:    t.heldSince(has.plain.since, migrating),
			renewals: has.plain.renewals,
		}
	}
	if has.lock != nil {
		has.lock = t.loadLock(has.lock, i.sessions, migrating)
		if e.IsString() {
			has.expiry = expiry.At(has.lock.freeAt())
		}
	}
	e.setExtras(has)
	t.stage(t.db, []byte(i.key), false, e)
	return true
}

// heldSince returns the acquisition time of a loaded lock. A restored lock counts as acquired now. A migrated
// lock keeps its age; ago is its acquisition time relative to now (see [machine.ago]).
func (t *txn) heldSince(ago int64, migrating bool) int64 {
	switch {
	case !migrating:
		return t.now()
	case ago == 0:
		return 0
	}
	return cmp.Or(t.now()+ago, -1) // never return 0, which means "unknown"
}

// loadLock rebases a lock record's remaining TTLs on the current time, and opens the sessions of its holders in
// this group. No client can keep these sessions alive, so they expire after their TTL. If migrating is true,
// holders keep their original sessions.
func (t *txn) loadLock(l *lock, sessions []sessionState, migrating bool) *lock {
	for _, s := range sessions {
		s.id += "@" + t.machine().cfg.Group
		if t.session(s.id) == nil {
			s.opened = t.now()
			// A later session must have a higher incarnation. The log index ensures that within an epoch, and the epoch
			// in the high bits does so across recoveries.
			s.incarnation = int64(t.machine().epoch<<tokenBits | t.machine().index)
			t.putSession(s)
		}
	}
	c := *l
	if c.delayEnd != 0 {
		c.delayEnd += t.now()
	}
	c.holders.EditAll(func(h *holder.Holder) {
		// In a node list's timer, Since is the time of the generation's first update. If there is none, it must stay 0.
		if isTimer := l.mode == references && h.Until != 0; !isTimer || h.Since != 0 {
			h.Since = t.heldSince(h.Since, migrating)
		}
		if h.Until != 0 {
			h.Until += t.now()
		}
		if h.Session() != "" && !migrating {
			h.SetSession(h.Session() + "@" + t.machine().cfg.Group)
		}
	})
	return c.seal()
}

// continueValue appends a fragment to the value of a key, unless the key has expired meanwhile. It returns
// false if the key has another type, or if the fragment is out of order.
func (t *txn) continueValue(key []byte, more *record) bool {
	old := t.find(key)
	switch {
	case old == nil:
		return true
	case old.Kind() != more.Kind():
		return false
	}
	e := *old
	switch o := old.Object().(type) {
	case nil:
		e.Value = object.Text(e.Str() + more.Str())
	case *stream.Stream:
		joined, ok := o.Join(more.Object().(*stream.Stream))
		if !ok {
			return false
		}
		e.Value = object.ValueOf(joined)
	case object.Collection:
		e.Value = object.ValueOf(t.editAny(o))
	}
	if c, ok := e.Object().(object.Collection); ok {
		object.AddAll(c, more.Object())
	}
	t.stage(t.db, key, false, e)
	return true
}
