package fsm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
)

// Backup is a point-in-time copy of a machine's keys, with their locks, permits and references, that any other
// cluster can load. It omits cluster-local state: cached replies, the script cache, lock events and audit
// records. Taking one costs O(1), and it can be read concurrently with Apply.
type Backup interface {
	// Time returns the cluster wall time of the backup, in Unix ms.
	Time() int64
	// LastToken returns the highest fencing token that the group had issued.
	LastToken() uint64
	// Keys returns the number of keys, including expired keys, which [Backup.Blocks] omits.
	Keys() (n int)
	// Blocks yields the keys in blocks of about size bytes. A large value spans several blocks, which must be loaded
	// in order. A block is valid only until the next iteration.
	Blocks(size int) iter.Seq[Block]
	// Ownership tells which of the keys are the group's own. During a migration, the blocks have others too.
	Ownership() Ownership

	// EachOutgoing calls f for each stored key that the migration assigns to another group, until f returns false.
	// size estimates the key's memory. A missing key phonon_R.nodelist is included if R has REF.MERGE receipts,
	// which migrate with it: see [Backup.ReceiptChunks]. So is a missing key that is watched.
	EachOutgoing(f func(k KeyName, to string, slot int, size int64) bool)
	// Size returns a key's size as in EachOutgoing, or 0 if it is missing. A key is never split into blocks that are
	// larger than that.
	Size(k KeyName) int64
	// OutgoingBytes estimates, per destination group, the memory of the keys that a plan would move out of this
	// group. It inspects at most the given number of keys per database: the first ones, which are a random sample
	// because keys are in keyed-hash order.
	OutgoingBytes(places MigrationPlan, sample int) map[string]int64
	// OrphanedKeys returns up to limit keys that are stored in this group but owned by another.
	OrphanedKeys(limit int) (list []KeyName)
	// MigrationBlocks yields the given keys in blocks of about size bytes, for [MoveLoad] in another group of the
	// same cluster. Holders keep their sessions.
	MigrationBlocks(size int, keys []KeyName) iter.Seq[Block]
	// ReceiptChunks yields the receipts that migrate with the given keys, in chunks of about size bytes. A receipt
	// migrates with its resource's node list, whether or not that key exists.
	//
	// Each chunk starts with the source's [receipts.window], so that the destination does not vouch for receipts that
	// the source has evicted. If there is nothing to transfer, no chunk is yielded, and [MoveReceipts] must not be
	// proposed.
	ReceiptChunks(size int, keys []KeyName) iter.Seq[string]
	// WatchChunks returns the registrations of those of the keys that are watched, in chunks of about size bytes, for
	// [MoveWatches].
	WatchChunks(size int, keys []KeyName) (chunks []string)
	// Sessions returns the ids of the sessions that hold any of the keys.
	Sessions(keys []KeyName) (ids []string)
}

type backup struct{ m *machine }

func (m *machine) Backup() Backup { return &backup{m.clone()} }

func (b *backup) Time() int64 { return b.m.wall }

func (b *backup) LastToken() uint64 { return b.m.LastToken() }

func (b *backup) Keys() (n int) {
	for db := range b.m.ks {
		n += b.m.ks[db].keys.Len()
	}
	return n
}

// BackupVersion is the format version of a [Block]: see docs/develop/formats.md.
const BackupVersion = 1

// Block is a unit of a backup: keys or fragments of large values, framed by a version and a checksum.
type Block []byte

// blockTrailer is the length of the checksum at the end of a block.
const blockTrailer = 8

// BackupBlock is the approximate size in bytes of the blocks that nodes send.
const BackupBlock = 1 << 20

func (b *backup) Blocks(size int) iter.Seq[Block] {
	return func(yield func(Block) bool) {
		w := blockWriter{backup: b, size: size, yield: yield}
		w.items = codec.NewEncoder(&w.item)
		for db := range b.m.ks {
			b.m.ks[db].keys.Each(func(key string, v record) bool {
				if !b.m.expired(&v) {
					w.key(db, key, &v)
				}
				return !w.stopped
			})
		}
		w.flush()
	}
}

func (b *backup) MigrationBlocks(size int, keys []KeyName) iter.Seq[Block] {
	return func(yield func(Block) bool) {
		w := blockWriter{backup: b, size: size, yield: yield, migrating: true}
		w.items = codec.NewEncoder(&w.item)
		for _, k := range keys {
			if n := b.m.ks[k.DB].keys.Get([]byte(k.Key)); n != nil && !b.m.expired(&n.Val) {
				w.key(k.DB, k.Key, &n.Val)
			}
			if w.stopped {
				return
			}
		}
		w.flush()
	}
}

func (b *backup) Sessions(keys []KeyName) (ids []string) {
	seen := map[string]bool{"": true}
	for _, k := range keys {
		n := b.m.ks[k.DB].keys.Get([]byte(k.Key))
		if n == nil || n.Val.lock() == nil {
			continue
		}
		for h := range n.Val.lock().holders.All {
			if !seen[h.Session()] {
				seen[h.Session()] = true
				ids = append(ids, h.Session())
			}
		}
	}
	return ids
}

// blockWriter packs items into blocks. An item is a key, or a continuation of the previous key's value.
type blockWriter struct {
	*backup
	size      int
	yield     func(Block) bool
	migrating bool // blocks are for a migration, not a backup: see [Backup.MigrationBlocks]
	stopped   bool // yield has returned false

	block []byte
	begun bool           // begin was called, and the item is not finished yet
	item  bytes.Buffer   // the item being encoded
	items *codec.Encoder // encoder that writes to the item buffer
}

// Flags in the kind byte of an item, in addition to lockBit and plainLockBit.
const (
	// ttlBit marks a deadline that is stored as a remaining TTL. The TTL restarts on load, so that no other
	// client gets the lock too early. Other deadlines are stored as wall-clock times.
	ttlBit = 0x20
	// moreBit marks an item that continues the value of its key.
	moreBit = 0x10
	// absoluteBit marks an absolute deadline in a migration, where a key keeps the clock of its expiry. In a backup,
	// all wall-clock times count as absolute.
	absoluteBit = 0x08
)

// key writes a key as one item, followed by continuations if its value is large. After their length, they hold:
//
//	first item:   kind and flags | database | key | deadline | token | [lock record] | [plain lock] | value
//	continuation: kind and moreBit | database | key | next part of the value
func (w *blockWriter) key(db int, key string, v *record) {
	if !w.migrating && isCompletionsKey(key) {
		v = w.m.finalCompletions(v)
		if v == nil {
			return
		}
	}
	k, deadline := v.kindByte(), int64(0)
	switch now, x := w.m.instant(), v.expiry(); {
	case x == 0:
	case v.held() && v.IsString() && !x.Absolute():
		k, deadline = k|ttlBit, timeLeft(now.ClockOf(x), now.Clock)
	case x.Absolute() && w.migrating:
		k, deadline = k|absoluteBit, now.UnixOf(x)
	default:
		deadline = now.UnixOf(x)
	}
	w.begin(k, db, key)
	w.items.Varint(deadline)
	w.items.Uvarint(v.token)
	if v.lock() != nil {
		w.lock(v.lock())
	}
	if v.plain() != nil {
		k := *v.plain()
		if w.migrating {
			k.since = w.m.ago(k.since)
		}
		encodePlainLock(w.items, &k)
	}
	more := byte(v.Kind()) | moreBit
	v.Split(w.m.hasher(), w.size, func(part object.Value) bool {
		if !w.begun {
			w.begin(more, db, key)
		}
		part.Encode(w.items)
		w.end()
		return !w.stopped
	})
}

// finalCompletions returns a phonon_R.completions record as a backup holds it, or nil if nothing is left of it.
//
// [deferredField] and [coalescingField] let a completion take further updates, because no executor has seen it. This
// cluster may execute it after the backup, and the application would then skip those updates, so both are omitted.
// So are the [guardFields].
func (m *machine) finalCompletions(e *record) *record {
	h, _ := e.Object().(object.Hash)
	deferred := h.Has([]byte(deferredField))
	if !deferred && !h.Has([]byte(coalescingField)) && !hasGuardFields(h) {
		return e
	}
	kept := object.NewHash(m.hasher())
	for name, value := range h.Each {
		if name != deferredField && name != coalescingField && !slices.Contains(guardFields, name) {
			kept.Set(name, value)
		}
	}
	if kept.Len() == 0 {
		return nil
	}
	final := *e
	final.Value = object.ValueOf(kept)
	if deferred {
		final.setExpiry(0)
	}
	return &final
}

// ago converts the cluster clock time at to a negative offset from now, and leaves 0 (unknown) as it is. Groups
// have independent clocks, so only relative times can be migrated.
func (m *machine) ago(at int64) int64 {
	if at == 0 {
		return 0
	}
	return min(at-m.clock, -1)
}

// timeLeft returns the time from now to the deadline at, but at least 1, because 0 means no deadline.
func timeLeft(at, now int64) int64 { return max(at-now, 1) }

// lock encodes a lock record, with deadlines as remaining TTLs, and then the sessions of its holders.
func (w *blockWriter) lock(l *lock) {
	e := w.items
	open := l.withoutExpired(&view{untracked: w.m})
	if open.delayEnd != 0 {
		open.delayEnd = timeLeft(open.delayEnd, w.m.clock)
	}
	var sessions []*sessionState
	open.holders.EditAll(func(h *holder.Holder) {
		if h.Until != 0 {
			h.Until = timeLeft(h.Until, w.m.clock)
		}
		if w.migrating {
			h.Since = w.m.ago(h.Since)
			return
		}
		v := view{untracked: w.m}
		s := v.session(h.Session())
		// Back up an ended session that still has grants as open, so that it expires after a restore.
		if v.draining(h.Session()) {
			s = &sessionState{id: h.Session(), ttl: MinSessionTTL}
		}
		if s != nil {
			h.SetSession(restoredSession(h.Session()))
			sessions = append(sessions, s)
		}
	})
	encodeLock(e, &open)
	e.Uvarint(uint64(len(sessions)))
	for _, s := range sessions {
		e.Text(restoredSession(s.id))
		e.Varint(s.ttl)
		for _, text := range []string{s.name, s.meta, s.client} {
			e.Text(text)
		}
	}
}

// restoredSession returns the id that a session has after a restore. The id changes so that the client cannot
// keep the session alive, and wrongly assume that it still holds grants acquired after the backup.
func restoredSession(id string) string { return fmt.Sprintf("restored-%016x", xxhash.Sum64String(id)) }

// begin starts a new item.
func (w *blockWriter) begin(kind byte, db int, key string) {
	w.begun = true
	w.items.Byte(kind)
	w.items.Byte(byte(db))
	w.items.Text(key)
}

// end appends the current item to the block.
func (w *blockWriter) end() {
	w.begun = false
	w.items.Flush()
	if len(w.block) > 0 && len(w.block)+w.item.Len() > w.size {
		w.flush()
	}
	if len(w.block) == 0 {
		w.block = append(w.block, BackupVersion)
	}
	w.block = binary.AppendUvarint(w.block, uint64(w.item.Len()))
	w.block = append(w.block, w.item.Bytes()...)
	w.item.Reset()
}

// flush yields the current block, if it is not empty.
func (w *blockWriter) flush() {
	if len(w.block) > 0 && !w.stopped {
		w.block = binary.BigEndian.AppendUint64(w.block, xxhash.Sum64(w.block))
		w.stopped = !w.yield(w.block)
	}
	w.block = w.block[:0]
}
