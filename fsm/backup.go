package fsm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"

	"github.com/cespare/xxhash/v2"
)

// Backup is the content of a machine at one moment, in a form that the machines of any other cluster
// can load. It has all keys with their locks, permits and references. It leaves out what has a
// meaning in this cluster alone: the replies that nodes may still ask for, and loaded scripts, lock
// events and audits. It costs O(1), and can be read while the machine applies further entries.
type Backup struct{ m *Machine }

// Backup returns the current content. The caller holds off Apply until it returns.
func (m *Machine) Backup() *Backup { return &Backup{m.clone()} }

// Time returns the cluster's time of day at the moment of the backup, in Unix ms.
func (b *Backup) Time() int64 { return b.m.wall }

// LastToken returns the highest fencing token that the group had given.
func (b *Backup) LastToken() uint64 { return b.m.LastToken() }

// Keys returns the number of keys. It includes expired keys, which the blocks leave out.
func (b *Backup) Keys() (n int) {
	for db := range b.m.ks {
		n += b.m.ks[db].keys.len()
	}
	return n
}

// BackupVersion is the format of blocks. docs/formats.md describes it byte by byte.
const BackupVersion = 1

// Block is a part of a backup: some keys, or parts of long values, with a version and a checksum.
type Block []byte

// blockTrailer is the length of the checksum at the end of a block.
const blockTrailer = 8

// BackupBlock is about how many bytes a block has when nodes send it.
const BackupBlock = 1 << 20

// Blocks returns the keys in blocks of about size bytes. A long value is spread over several blocks,
// which have to be loaded in their order. A block is valid until the next one is asked for.
func (b *Backup) Blocks(size int) iter.Seq[Block] {
	return func(yield func(Block) bool) {
		w := blockWriter{Backup: b, size: size, yield: yield}
		w.items = newEncoder(&w.item)
		for db := range b.m.ks {
			b.m.ks[db].keys.each(func(key string, v record) bool {
				if !b.m.expired(&v) {
					w.key(db, key, &v)
				}
				return !w.stopped
			})
		}
		w.flush()
	}
}

// MoveBlocks returns keys in blocks of about size bytes, for [MoveLoad] in another group of the same cluster. Holders keep
// their sessions.
func (b *Backup) MoveBlocks(size int, keys []KeyName) iter.Seq[Block] {
	return func(yield func(Block) bool) {
		w := blockWriter{Backup: b, size: size, yield: yield, moves: true}
		w.items = newEncoder(&w.item)
		for _, k := range keys {
			if n := b.m.ks[k.DB].keys.get([]byte(k.Key)); n != nil && !b.m.expired(&n.val) {
				w.key(k.DB, k.Key, &n.val)
			}
			if w.stopped {
				return
			}
		}
		w.flush()
	}
}

// Sessions returns the sessions of the holders of keys.
func (b *Backup) Sessions(keys []KeyName) (ids []string) {
	seen := map[string]bool{"": true}
	for _, k := range keys {
		n := b.m.ks[k.DB].keys.get([]byte(k.Key))
		if n == nil || n.val.lock() == nil {
			continue
		}
		for h := range n.val.lock().holders.all {
			if !seen[h.session] {
				seen[h.session] = true
				ids = append(ids, h.session)
			}
		}
	}
	return ids
}

// blockWriter collects items in a block. An item is a key, or a further part of its value.
type blockWriter struct {
	*Backup
	size    int
	yield   func(Block) bool
	moves   bool // see [Backup.MoveBlocks]
	stopped bool // yield has returned false

	block []byte
	begun bool         // an item is being encoded
	item  bytes.Buffer // that item
	items *encoder     // writes to item
}

// These bits are added to the kind of an item, besides those of a key in a snapshot.
const (
	// leftBit says that the deadline is the time left. It counts from the moment of loading, so that
	// nobody else gets a lock too early. Other deadlines are times of day.
	leftBit = 0x20
	// moreBit says that the item continues the value of the key.
	moreBit = 0x10
)

func (w *blockWriter) key(db int, key string, v *record) {
	if !w.moves {
		if v = w.m.withoutMergeFields(key, v); v == nil {
			return
		}
	}
	k := byte(v.kind())
	if v.lock() != nil {
		k |= lockBit
	}
	if v.plain() != nil {
		k |= plainLockBit
	}
	deadline := v.deadline()
	switch {
	case deadline == 0:
	case v.held() && v.isString():
		k |= leftBit
		deadline = timeLeft(deadline, w.m.clock)
	default:
		deadline = (&View{m: w.m}).unixTimeOf(deadline)
	}
	w.begin(k, db, key)
	w.items.varint(deadline)
	w.items.uvarint(v.token)
	if v.lock() != nil {
		w.lock(v.lock())
	}
	if v.plain() != nil {
		k := *v.plain()
		if w.moves {
			k.since = w.m.ago(k.since)
		}
		w.items.plainLock(&k)
	}
	more := byte(v.kind()) | moreBit
	for part := range w.parts(v) {
		if !w.begun {
			w.begin(more, db, key)
		}
		if part.isString() {
			w.items.string(part.str())
		} else {
			w.items.uvarint(uint64(part.obj().len()))
			part.obj().encode(w.items)
		}
		w.end()
		if w.stopped {
			return
		}
	}
}

// parts returns the value of a record, in parts of about the size of a block.
func (w *blockWriter) parts(v *record) iter.Seq[record] {
	return func(yield func(record) bool) {
		if !v.isString() {
			splitObject(v.obj(), w.m.hasher(), int64(w.size), func(part object) bool { return yield(record{value: objectValue(part)}) })
			return
		}
		s := v.str()
		for len(s) > w.size {
			if !yield(record{value: textValue(s[:w.size])}) {
				return
			}
			s = s[w.size:]
		}
		yield(record{value: textValue(s)})
	}
}

// ago returns the time from at to now as a negative number, and 0 if at is 0, which means that it is unknown. The clocks of
// two groups differ, so only such a number can be moved to another group.
func (m *Machine) ago(at int64) int64 {
	if at == 0 {
		return 0
	}
	return min(at-m.clock, -1)
}

// timeLeft returns the time from now to the deadline at. It returns at least 1, because 0 means that there is
// no deadline.
func timeLeft(at, now int64) int64 { return max(at-now, 1) }

// lock writes a lock record with the times that are left, and the sessions of its holders.
func (w *blockWriter) lock(l *lock) {
	e := w.items
	open := l.withoutExpired(&View{m: w.m})
	if open.delayEnd != 0 {
		open.delayEnd = timeLeft(open.delayEnd, w.m.clock)
	}
	var sessions []*sessionState
	open.holders.editAll(func(h *holder) {
		if h.until != 0 {
			h.until = timeLeft(h.until, w.m.clock)
		}
		if w.moves {
			h.since = w.m.ago(h.since)
			return
		}
		v := View{m: w.m}
		s := v.session(h.session)
		if v.draining(h.session) { // after a restore, only the end of a session releases its grants
			s = &sessionState{id: h.session, ttl: MinSessionTTL}
		}
		if s != nil {
			h.session = restoredSession(h.session)
			sessions = append(sessions, s)
		}
	})
	e.lock(&open)
	e.uvarint(uint64(len(sessions)))
	for _, s := range sessions {
		e.string(restoredSession(s.id))
		e.varint(s.ttl)
		for _, text := range []string{s.name, s.meta, s.client} {
			e.string(text)
		}
	}
}

// restoredSession returns the id that a session has after a restore. The id is a new one, so that the
// client cannot keep the session alive: the client would believe that it still had the grants that it
// got after the backup was made.
func restoredSession(id string) string { return fmt.Sprintf("restored-%016x", xxhash.Sum64String(id)) }

// begin begins an item.
func (w *blockWriter) begin(kind byte, db int, key string) {
	w.begun = true
	w.items.byte(kind)
	w.items.byte(byte(db))
	w.items.string(key)
}

// end adds the item to the block.
func (w *blockWriter) end() {
	w.begun = false
	w.items.flush()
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

// flush yields the block.
func (w *blockWriter) flush() {
	if len(w.block) > 0 && !w.stopped {
		w.block = binary.BigEndian.AppendUint64(w.block, xxhash.Sum64(w.block))
		w.stopped = !w.yield(w.block)
	}
	w.block = w.block[:0]
}

// splitObject divides a value into parts, and calls f for each part until f returns false. Every part but the
// last has at least size bytes.
func splitObject(o object, h hasher, size int64, f func(part object) bool) {
	if o.bytes() <= size {
		f(o)
		return
	}
	if s, ok := o.(stream); ok {
		s.split(size, f)
		return
	}
	part, stopped := emptyObject(o.kind(), h), false
	eachElement(o, func(add func(to object)) bool {
		if part.len() > 0 && part.bytes() >= size {
			stopped = !f(part)
			part = emptyObject(o.kind(), h)
		}
		add(part)
		return !stopped
	})
	if !stopped {
		f(part)
	}
}

// eachElement calls f for every element of a value that is no stream, in order, until f returns false.
// add adds the element to another value of the same type.
func eachElement(o object, f func(add func(to object)) bool) {
	switch o := o.(type) {
	case list:
		o.each(0, func(_ int, s string) bool { return f(func(to object) { to.(list).append(s) }) })
	case set:
		o.each(func(s string) bool { return f(func(to object) { to.(set).add(s) }) })
	case zset:
		o.each(func(m zmember) bool { return f(func(to object) { to.(zset).set(m.name, m.score) }) })
	case hash:
		o.each(func(name, value string) bool { return f(func(to object) { to.(hash).set(name, value) }) })
	}
}

func emptyObject(k kind, h hasher) object {
	switch k {
	case kindList:
		return newList()
	case kindSet:
		return newSet(h)
	case kindZSet:
		return newZSet(h)
	default:
		return newHash(h)
	}
}
