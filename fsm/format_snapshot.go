package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"github.com/cespare/xxhash/v2"

	"phonond/redisproto/resp"
)

// SnapshotVersion is the latest snapshot format: see docs/formats.md. Each version appends fields, and
// [Snapshot.WriteTo] uses the lowest version that can represent the state, so that older releases can read it.
const SnapshotVersion = 5

const snapshotMagic = "PHSN"

// ErrSnapshot is returned when a snapshot is corrupt or truncated, belongs to another group, or has an
// unsupported version.
var ErrSnapshot = errors.New("fsm: bad snapshot")

// Snapshot is the state of a machine after an entry. Taking it costs O(1). It can be written while
// the machine applies further entries.
type Snapshot interface {
	// Index returns the index of the last entry in the snapshot.
	Index() uint64
	// WriteTo writes the snapshot: header, deletion table, proposers, scripts, sessions, audit records, databases,
	// the fields of later format versions, and a checksum.
	WriteTo(w io.Writer) (int64, error)
	// Sum returns a checksum of the whole state, for comparing replicas of one release: it covers the texts of cached
	// errors. It takes as long as writing the snapshot, unlike [Position.Digest].
	Sum() uint64
}

type snapshot struct {
	m *machine // copy of the machine, with only the fields that a snapshot contains
}

func (m *machine) Snapshot() Snapshot { return &snapshot{m.capture()} }

// capture returns a clone that also has the digest and the proposers.
func (m *machine) capture() *machine {
	c := m.clone()
	c.sum.sum = m.sum.sum
	c.proposers = make(map[uint64]*proposer, len(m.proposers))
	for id, o := range m.proposers {
		c.proposers[id] = o.clone()
	}
	return c
}

func (s *snapshot) Index() uint64 { return s.m.index }

func (s *snapshot) WriteTo(w io.Writer) (int64, error) {
	e := newEncoder(w)
	e.header(s.m)
	e.deletions(s.m.deletions)
	e.proposers(s.m)
	e.uvarint(uint64(s.m.scripts.len()))
	s.m.scripts.each(func(sha, text string) bool {
		e.string(sha)
		e.string(text)
		return e.err == nil
	})
	e.uvarint(uint64(s.m.sessions.len()))
	s.m.sessions.each(func(_ string, v sessionState) bool {
		e.session(&v)
		e.spill()
		return e.err == nil
	})
	e.audits(s.m)
	for _, d := range s.m.ks {
		e.uvarint(uint64(d.keys.len()))
		d.keys.each(func(key string, v record) bool {
			e.record(key, &v)
			return e.err == nil
		})
	}
	if s.m.snapshotVersion() > 1 {
		e.migration(s.m.migration)
	}
	if s.m.snapshotVersion() > 2 {
		e.partialRequests(s.m.partialRequests)
		e.everywhere(s.m.everywhere.prefixes)
	}
	if s.m.snapshotVersion() > 3 {
		e.receipts(s.m)
		e.draining(s.m)
		e.guarded(s.m)
		e.restoring(s.m.restoring)
	}
	if s.m.snapshotVersion() > 4 {
		e.uvarint(uint64(s.m.level))
	}
	return e.close()
}

func (s *snapshot) Sum() uint64 {
	h := xxhash.New()
	s.WriteTo(h) // writing to a hash never fails
	return h.Sum64()
}

// Restore builds a machine from a snapshot. It returns one only if the whole snapshot was read and its checksum
// matches. The error wraps [ErrSnapshot], or comes from r.
//
//go:noinline
func Restore(cfg Config, r io.Reader) (Machine, error) { return orError(restore(cfg, r, nil)) }

func (m *machine) CatchUp(r io.Reader) (Machine, error) { return orError(restore(m.cfg, r, m)) }

// orError converts the results of restore, so that an error comes with a nil interface.
func orError(m *machine, err error) (Machine, error) {
	if err != nil {
		return nil, err
	}
	return m, nil
}

func restore(cfg Config, r io.Reader, earlier *machine) (*machine, error) {
	d := newSnapshotReader(r)
	m := newMachine(cfg)
	version := d.header(m)
	if earlier != nil {
		d.earlier, d.was = earlier.ks, newEncoder(io.Discard)
	}
	d.deletions(m.deletions)
	d.proposers(m)
	for range d.count() {
		sha, text := d.string(), d.string()
		if !m.scripts.add(sha, text) {
			d.failf("duplicate script %s", sha)
		}
		if d.err != nil {
			return nil, d.err
		}
	}
	for range d.count() {
		v := d.session()
		d.ordered(d.err != nil || m.sessions.load(v.id, v), "session")
		m.rankSession(&v, true)
		if d.err != nil {
			return nil, d.err
		}
	}
	d.audits(m)
	for db := range m.ks {
		for range d.count() {
			d.record(m, db)
			if d.err != nil {
				return nil, d.err
			}
		}
	}
	if version > 1 {
		m.migration = d.migration(m)
	}
	if version > 2 {
		m.partialRequests, m.everywhere.prefixes = d.partialRequests(), d.everywhere()
	}
	if version > 3 {
		d.receipts(m)
		d.draining(m)
		d.guarded(m)
		m.restoring = d.restoring()
	}
	if version > 4 {
		m.level = int(d.uvarint())
	}
	if d.err == nil && version != m.snapshotVersion() {
		d.failf("format version %d does not match the contents", version)
	}
	d.trailer()
	if d.err != nil {
		return nil, d.err
	}
	m.recent[m.index%recentDigests] = checkpoint{m.index, m.sum.sum}
	m.sharedVersion = m.version // forbid in-place edits: collections may be shared with the earlier machine
	return m, nil
}

// snapshotVersion returns the lowest format version that can represent the state.
func (m *machine) snapshotVersion() byte {
	if m.level != 0 {
		return 5
	}
	if !m.receipts.empty() || m.draining.len() > 0 || m.everywhere.guarded || m.restoring != nil {
		return 4
	}
	if len(m.partialRequests)+len(m.everywhere.prefixes) > 0 {
		return 3
	}
	if m.migration != nil || slices.ContainsFunc(m.ks[:], func(d database) bool { return d.streams > 0 }) {
		return 2
	}
	return 1
}

func (e *encoder) header(m *machine) {
	e.raw(snapshotMagic)
	e.byte(m.snapshotVersion())
	e.string(m.cfg.Group)
	// The seed is secret, so write only its hash, which lets the reader verify that it has the same seed.
	e.uint64(seedHash(m.cfg.Seed))
	for _, n := range []uint64{m.index, m.term, m.epoch, m.counter, m.version, m.sum.sum} {
		e.uint64(n)
	}
	for _, n := range []int64{m.clock, m.wall, m.slew, m.sweepAt} {
		e.varint(n)
	}
}

// seedHash returns a fingerprint of the secret hash seed.
func seedHash(seed [2]uint64) uint64 { return hasher{seed[0], seed[1]}.sum([]byte(snapshotMagic)) }

func (e *encoder) deletions(g *deletions) {
	for _, numbers := range [][]uint64{g.byDatabase[:], g.byHash[:]} {
		for _, n := range numbers {
			e.uvarint(n)
		}
	}
}

func (e *encoder) proposers(m *machine) {
	list := m.sortedProposers()
	e.uvarint(uint64(len(list)))
	for _, o := range list {
		e.uint64(o.id)
		e.string(o.node)
		e.varint(o.seen)
		e.uvarint(o.maxSeq)
		e.uvarint(o.acked)
		e.uvarint(uint64(o.done.Len()))
		o.done.Scan(func(seq uint64, replies []resp.Value) bool {
			e.uvarint(seq)
			e.uvarint(uint64(len(replies)))
			for _, v := range replies {
				e.value(v)
			}
			e.spill()
			return e.err == nil
		})
	}
}

// Flags in the kind byte of a key that has a lock record or a [plainLock].
const (
	lockBit      = 0x80
	plainLockBit = 0x40
)

// kindByte returns the record's kind, with lockBit and plainLockBit set as needed.
func (e *record) kindByte() byte {
	k := byte(e.kind())
	if e.lock() != nil {
		k |= lockBit
	}
	if e.plain() != nil {
		k |= plainLockBit
	}
	return k
}

func (e *encoder) record(key string, v *record) {
	e.byte(v.kindByte())
	e.string(key)
	e.varint(int64(v.expiry()))
	e.uvarint(v.revision.version())
	e.uvarint(v.token)
	if v.lock() != nil {
		e.lock(v.lock())
	}
	if v.plain() != nil {
		e.plainLock(v.plain())
	}
	if v.isString() {
		e.string(v.str())
		return
	}
	e.uvarint(uint64(v.obj().len()))
	v.obj().encode(e)
}

func (d *snapshotReader) header(m *machine) (version byte) {
	if magic := d.raw(len(snapshotMagic)); d.err == nil && magic != snapshotMagic {
		d.failf("missing magic bytes %q", snapshotMagic)
	}
	if version = d.byte(); d.err == nil && (version < 1 || version > SnapshotVersion) {
		d.failf("unsupported format version %d, this release supports up to %d", version, SnapshotVersion)
	}
	if name := d.string(); d.err == nil && name != m.cfg.Group {
		d.failf("belongs to group %q, want %q", name, m.cfg.Group)
	}
	if mark := d.uint64(); d.err == nil && mark != seedHash(m.cfg.Seed) {
		d.failf("belongs to another cluster")
	}
	for _, p := range []*uint64{&m.index, &m.term, &m.epoch, &m.counter, &m.version, &m.sum.sum} {
		*p = d.uint64()
	}
	for _, p := range []*int64{&m.clock, &m.wall, &m.slew, &m.sweepAt} {
		*p = d.varint()
	}
	return version
}

// migration encodes the migration state. A nil state is encoded as migration 0 with an empty plan.
func (e *encoder) migration(s *migration) {
	if s == nil {
		s = &migration{}
	}
	e.uvarint(s.number)
	e.string(s.text)
	e.uvarint(uint64(s.closed))
	e.uvarint(uint64(s.cleared))
	e.uvarint(uint64(len(s.opened)))
	for _, o := range s.opened {
		e.string(o.from)
		e.uvarint(uint64(o.slot))
	}
}

func (d *snapshotReader) migration(m *machine) *migration {
	s := &migration{number: d.uvarint(), text: d.string(), closed: int(d.uvarint()), cleared: int(d.uvarint())}
	for range d.count() {
		s.opened = append(s.opened, opened{d.string(), int(d.uvarint())})
		if d.err != nil {
			return nil
		}
	}
	if d.err != nil || s.number == 0 && s.text == "" && s.closed == 0 && s.cleared == 0 && s.opened == nil {
		return nil
	}
	var err error
	if s.plan, err = m.parsePlan(s.text); err != nil {
		d.failf("parse migration plan: %v", err)
	}
	return s
}

func (d *snapshotReader) deletions(g *deletions) {
	for _, numbers := range [][]uint64{g.byDatabase[:], g.byHash[:]} {
		for i := range numbers {
			numbers[i] = d.uvarint()
		}
	}
}

func (d *snapshotReader) proposers(m *machine) {
	last := uint64(0)
	for i := range d.count() {
		o := &proposer{id: d.uint64(), node: d.string(), seen: d.varint(), maxSeq: d.uvarint(), acked: d.uvarint()}
		d.ordered(i == 0 || o.id > last, "proposer")
		last = o.id
		for range d.count() {
			seq := d.uvarint()
			end, _, some := o.done.Max()
			d.ordered(!some || seq > end, "request")
			var replies []resp.Value
			for range d.count() {
				v, rest, err := resp.DecodeBinary([]byte(d.string()))
				if d.err == nil && (err != nil || len(rest) > 0) {
					d.failf("malformed cached reply of proposer %x", o.id)
				}
				if d.err != nil {
					return
				}
				replies = append(replies, v)
			}
			if d.err != nil {
				return
			}
			o.done.Set(seq, slices.Clip(replies))
		}
		if d.err != nil {
			return
		}
		m.proposers[o.id] = o
	}
}

// record reads a key of a database.
func (d *snapshotReader) record(m *machine, number int) {
	db := &m.ks[number]
	if old := d.unchanged(number); old != nil {
		d.add(db, old)
		return
	}
	b := d.byte()
	k := kind(b &^ (lockBit | plainLockBit))
	key := d.string()
	has := extras{expiry: expiry(d.varint())}
	e := record{revision: revision(0).at(d.uvarint()), token: d.uvarint()}
	if b&lockBit != 0 {
		has.lock = d.lock()
	}
	if b&plainLockBit != 0 {
		has.plain = d.plainLock()
	}
	if has.lock != nil && has.expiry.absolute() {
		d.failf("lock %q has an absolute deadline", key)
	}
	e.setExtras(has)
	switch {
	case d.err != nil:
		return
	case k == kindString:
		e.value = textValue(d.string())
	default:
		o := d.object(k, db.keys.hash)
		if o == nil || d.err != nil {
			d.failf("key %q has a value of unknown kind %d", key, k)
			return
		}
		e.value = objectValue(o)
		e.value = e.compact(m.cfg.PackedElements)
	}
	d.add(db, &item[record]{key: key, val: e})
}

// unchanged checks whether the snapshot's next key is identical in the earlier state, by encoding the earlier
// item and comparing bytes. If so, it consumes the key and returns that item. It returns nil otherwise, and for
// items too large to compare.
func (d *snapshotReader) unchanged(db int) *item[record] {
	if d.earlier == nil {
		return nil
	}
	head := d.peek(1 + binary.MaxVarintLen64) // the kind byte and the key length
	if len(head) == 0 {
		return nil
	}
	length, used := binary.Uvarint(head[1:])
	if used <= 0 || length > snapshotBuffer/2 {
		return nil
	}
	name, end := 1+used, 1+used+int(length)
	b := d.peek(end)
	if len(b) < end {
		return nil
	}
	old := d.earlier[db].keys.get(b[name:])
	if old == nil || old.val.bytes(old.key) > snapshotBuffer {
		return nil
	}
	d.was.buf = d.was.buf[:0]
	d.was.record(old.key, &old.val)
	if n := len(d.was.buf); n > snapshotBuffer || !bytes.Equal(d.peek(n), d.was.buf) {
		return nil
	}
	d.pos += len(d.was.buf)
	return old
}

// add adds an item to a database.
func (d *snapshotReader) add(db *database, n *item[record]) {
	if d.err != nil {
		return
	}
	db.makeWritable()
	if d.ordered(db.keys.loadItem(n), "key"); d.err != nil {
		return
	}
	db.index(n.key, nil, &n.val)
}

// object reads the elements of a value that is not a string. It returns nil if the kind is unknown.
func (d *snapshotReader) object(k kind, h hasher) object {
	n := d.count()
	switch {
	case d.err != nil:
		return nil
	case k == kindStream:
		return decodeStream(d, n)
	case n == 0:
		d.failf("empty collection of kind %d", k)
		return nil
	}
	switch k {
	case kindList:
		return decodeList(d, n)
	case kindSet:
		return decodeSet(d, n, h)
	case kindZSet:
		return decodeZSet(d, n, h)
	case kindHash:
		return decodeHash(d, n, h)
	}
	return nil
}
