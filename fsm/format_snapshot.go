package fsm

import (
	"encoding/binary"
	"io"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// SnapshotVersion is the latest snapshot format: see the package comment.
const SnapshotVersion = 9

const snapshotMagic = "PHSN"

// Snapshot is the state of a machine after an entry. Taking it costs O(1). It can be written while
// the machine applies further entries.
type Snapshot interface {
	// Index returns the index of the last entry in the snapshot.
	Index() uint64
	// WriteTo writes the snapshot: header, deletion table, proposers, scripts, sessions, audit records, databases, the
	// remaining state, and a checksum.
	WriteTo(w io.Writer) (int64, error)
	// Sum returns a checksum of the replicated state, for comparing replicas of one release: it covers the texts of cached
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
	e := codec.NewEncoder(w)
	version := s.m.legacySnapshotVersion()
	encodeHeader(e, s.m, version)
	encodeDeletions(e, s.m.deletions)
	encodeProposers(e, s.m)

	e.Uvarint(uint64(s.m.scripts.len()))
	s.m.scripts.each(func(sha, text string) bool {
		e.Text(sha)
		e.Text(text)
		return e.Err == nil
	})

	e.Uvarint(uint64(s.m.sessions.Len()))
	s.m.sessions.Each(func(_ string, v sessionState) bool {
		encodeSession(e, &v, version)
		e.Spill()
		return e.Err == nil
	})
	encodeAudits(e, s.m)

	for _, d := range s.m.ks {
		e.Uvarint(uint64(d.keys.Len()))
		d.keys.Each(func(key string, v record) bool {
			encodeRecord(e, key, &v)
			return e.Err == nil
		})
	}

	s.encodeTail(e, version)
	return e.Close()
}

// encodeTail writes the state that follows the databases.
func (s *snapshot) encodeTail(e *codec.Encoder, version byte) {
	if legacyOmits(version, snapshotMigration) {
		return
	}
	encodeMigration(e, s.m.migration)
	if legacyOmits(version, snapshotChunks) {
		return
	}
	encodePartialRequests(e, s.m.partialRequests)
	encodeEverywhere(e, s.m.everywhere.prefixes)
	if legacyOmits(version, snapshotReceipts) {
		return
	}
	encodeReceipts(e, s.m)
	encodeDraining(e, s.m)
	encodeGuarded(e, s.m)
	encodeRestoring(e, s.m.restoring)
	if legacyOmits(version, snapshotLevel) {
		return
	}
	e.Uvarint(uint64(s.m.level))
	if legacyOmits(version, snapshotAttempts) {
		return
	}
	if s.m.migration != nil {
		encodeAttempts(e, s.m.migration)
	}
	encodeWatches(e, &s.m.watches)
	if legacyOmits(version, snapshotGuarded) {
		return
	}
	encodeGuardedTypes(e, s.m.guardedTypes)
	encodeSeenTables(e, s.m.seenTables)
	if legacyOmits(version, snapshotRecovered) {
		return
	}
	e.Uvarint(s.m.recoveredFrom.Epoch)
	e.Uvarint(s.m.recoveredFrom.StateVersion)
	e.Uvarint(s.m.lastEventIndex)
}

func (s *snapshot) Sum() uint64 {
	replicated := snapshot{s.m.capture()}
	replicated.m.lastEventIndex = 0
	h := xxhash.New()
	replicated.WriteTo(h) // writing to a hash never fails
	return h.Sum64()
}

// Restore builds a machine from a snapshot. It returns one only if the whole snapshot was read and its checksum
// matches. The error wraps [codec.ErrCorrupt], or comes from r.
//
//go:noinline
func Restore(cfg Config, r io.Reader) (Machine, error) { return orError(restore(cfg, r, nil)) }

func (m *machine) CatchUp(r io.Reader) (Machine, error) { return orError(restore(m.cfg, r, m.clone())) }

func (m *machine) WithoutData() Machine {
	c := newMachine(m.cfg)
	c.index, c.term, c.epoch, c.sum.sum = m.index, m.term, m.epoch, m.sum.sum
	c.counter, c.version = m.counter, m.version
	c.clock, c.wall, c.slew = m.clock, m.wall, m.slew
	c.level, c.migration = m.level, m.migration
	return c
}

// orError converts the results of restore, so that an error comes with a nil interface.
func orError(m *machine, err error) (Machine, error) {
	if err != nil {
		return nil, err
	}
	return m, nil
}

// restore reads a snapshot. If earlier is not nil, the new machine shares the unchanged keys with it.
func restore(cfg Config, r io.Reader, earlier *machine) (*machine, error) {
	d := codec.NewDecoder(r)
	m := newMachine(cfg)
	version := decodeHeader(d, m)
	decodeDeletions(d, m.deletions)
	decodeProposers(d, m)

	for range d.Repeat {
		sha, text := d.Text(), d.Text()
		if !m.scripts.add(sha, text) {
			d.Failf("duplicate script %s", sha)
		}
	}
	for range d.Repeat {
		v := decodeSession(d, version)
		d.Ordered(d.Err != nil || m.sessions.Load(v.id, v), "session")
		m.rankSession(&v, true)
	}
	decodeAudits(d, m)

	scratch := codec.NewEncoder(io.Discard)
	for db := range m.ks {
		for range d.Repeat {
			var n *dict.Item[record]
			if earlier != nil {
				n = unchangedKey(d, earlier.ks[db].keys, scratch)
			}
			if n == nil {
				n = decodeRecord(d, m)
			}
			d.Ordered(d.Err != nil || m.ks[db].load(n), "key")
		}
	}

	decodeTail(d, m, version)

	if d.Err == nil && version != m.legacySnapshotVersion() {
		d.Failf("format version %d does not match the contents", version)
	}
	d.Trailer()
	if d.Err != nil {
		return nil, d.Err
	}
	m.recent[m.index%recentDigests] = checkpoint{index: m.index, digest: m.sum.sum}
	m.sharedVersion = m.version // forbid in-place edits: collections may be shared with the earlier machine
	return m, nil
}

// decodeTail is the inverse of [snapshot.encodeTail].
func decodeTail(d *codec.Decoder, m *machine, version byte) {
	if legacyOmits(version, snapshotMigration) {
		return
	}
	m.migration = decodeMigration(d, m)
	if legacyOmits(version, snapshotChunks) {
		return
	}
	m.partialRequests = decodePartialRequests(d)
	m.everywhere.prefixes = decodeEverywhere(d)
	if legacyOmits(version, snapshotReceipts) {
		return
	}
	decodeReceipts(d, m)
	decodeDraining(d, m)
	decodeGuarded(d, m)
	m.restoring = decodeRestoring(d)
	if legacyOmits(version, snapshotLevel) {
		return
	}
	m.level = int(d.Uvarint())
	if legacyOmits(version, snapshotAttempts) {
		return
	}
	if m.migration != nil {
		decodeAttempts(d, m.migration)
	}
	decodeWatches(d, &m.watches)
	if legacyOmits(version, snapshotGuarded) {
		return
	}
	m.guardedTypes = decodeGuardedTypes(d)
	m.seenTables = decodeSeenTables(d)
	if legacyOmits(version, snapshotRecovered) {
		return
	}
	m.recoveredFrom = RecoveryPoint{Epoch: d.Uvarint(), StateVersion: d.Uvarint()}
	m.lastEventIndex = d.Uvarint()
}

func encodeHeader(e *codec.Encoder, m *machine, version byte) {
	e.Raw(snapshotMagic)
	e.Byte(version)
	e.Text(m.cfg.Group)
	// The seed is secret, so write only its hash, which lets the reader verify that it has the same seed.
	e.Uint64(seedHash(m))
	for _, n := range []uint64{m.index, m.term, m.epoch, m.counter, m.version, m.sum.sum} {
		e.Uint64(n)
	}
	for _, n := range []int64{m.clock, m.wall, m.slew, m.sweepAt} {
		e.Varint(n)
	}
}

// seedHash returns a fingerprint of the secret hash seed.
func seedHash(m *machine) uint64 { return m.hasher().Sum([]byte(snapshotMagic)) }

func encodeDeletions(e *codec.Encoder, g *deletions) {
	for _, numbers := range [][]uint64{g.byDatabase[:], g.byHash[:]} {
		for _, n := range numbers {
			e.Uvarint(n)
		}
	}
}

func encodeProposers(e *codec.Encoder, m *machine) {
	e.Uvarint(uint64(len(m.proposers)))
	for _, id := range slices.Sorted(maps.Keys(m.proposers)) {
		o := m.proposers[id]
		e.Uint64(o.id)
		e.Text(o.node)
		e.Varint(o.seen)
		e.Uvarint(o.maxSeq)
		e.Uvarint(o.acked)
		e.Uvarint(uint64(o.done.Len()))
		o.done.Scan(func(seq uint64, replies []resp.Value) bool {
			e.Uvarint(seq)
			e.Uvarint(uint64(len(replies)))
			for _, v := range replies {
				encodeReply(e, v)
			}
			e.Spill()
			return e.Err == nil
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
	k := byte(e.Kind())
	if e.lock() != nil {
		k |= lockBit
	}
	if e.plain() != nil {
		k |= plainLockBit
	}
	return k
}

func encodeRecord(e *codec.Encoder, key string, v *record) {
	e.Byte(v.kindByte())
	e.Text(key)
	e.Varint(int64(v.expiry()))
	e.Uvarint(v.revision.version())
	e.Uvarint(v.token)
	if v.lock() != nil {
		encodeLock(e, v.lock())
	}
	if v.plain() != nil {
		encodePlainLock(e, v.plain())
	}
	v.Encode(e)
}

func decodeHeader(d *codec.Decoder, m *machine) (version byte) {
	if magic := d.Raw(len(snapshotMagic)); magic != snapshotMagic {
		d.Failf("missing magic bytes %q", snapshotMagic)
	}
	version = d.Byte()
	if version < snapshotBase || version > SnapshotVersion {
		d.Failf("unsupported format version %d, this release supports up to %d", version, SnapshotVersion)
	}
	if name := d.Text(); name != m.cfg.Group {
		d.Failf("belongs to group %q, want %q", name, m.cfg.Group)
	}
	if mark := d.Uint64(); mark != seedHash(m) {
		d.Failf("belongs to another cluster")
	}
	for _, p := range []*uint64{&m.index, &m.term, &m.epoch, &m.counter, &m.version, &m.sum.sum} {
		*p = d.Uint64()
	}
	for _, p := range []*int64{&m.clock, &m.wall, &m.slew, &m.sweepAt} {
		*p = d.Varint()
	}
	return version
}

// encodeMigration encodes the migration state. A nil state is encoded as migration 0 with an empty plan.
func encodeMigration(e *codec.Encoder, s *migration) {
	if s == nil {
		s = &migration{}
	}
	e.Uvarint(s.number)
	e.Text(s.text)
	e.Uvarint(uint64(s.closed))
	e.Uvarint(uint64(s.cleared))
	e.Uvarint(uint64(len(s.opened)))
	for _, o := range s.opened {
		e.Text(o.from)
		e.Uvarint(uint64(o.slot))
	}
}

func decodeMigration(d *codec.Decoder, m *machine) *migration {
	s := &migration{number: d.Uvarint(), text: d.Text(), closed: int(d.Uvarint()), cleared: int(d.Uvarint())}
	for range d.Repeat {
		s.opened = append(s.opened, opened{from: d.Text(), slot: int(d.Uvarint())})
	}
	absent := s.number == 0 && s.text == "" && s.closed == 0 && s.cleared == 0 && s.opened == nil
	if d.Err != nil || absent {
		return nil
	}
	var err error
	s.plan, err = m.parsePlan(s.text)
	if err != nil {
		d.Failf("parse migration plan: %v", err)
	}
	return s
}

func encodeAttempts(e *codec.Encoder, s *migration) {
	e.Uvarint(uint64(s.released))
	e.Uvarint(s.recovery)
	e.Bool(s.unconfirmed)
	e.Uvarint(uint64(len(s.attempts)))
	for _, a := range s.attempts {
		e.Text(a.from)
		e.Uvarint(a.source)
		e.Uvarint(a.target)
		e.Uvarint(uint64(a.doubtful))
	}
}

func decodeAttempts(d *codec.Decoder, s *migration) {
	s.released = int(d.Uvarint())
	s.recovery = d.Uvarint()
	s.unconfirmed = d.Bool()
	for range d.Repeat {
		s.attempts = append(s.attempts, admitted{
			from:     d.Text(),
			source:   d.Uvarint(),
			target:   d.Uvarint(),
			doubtful: int(d.Uvarint()),
		})
	}
}

func decodeDeletions(d *codec.Decoder, g *deletions) {
	for _, numbers := range [][]uint64{g.byDatabase[:], g.byHash[:]} {
		for i := range numbers {
			numbers[i] = d.Uvarint()
		}
	}
}

// encodeReply writes a cached reply as a string, without holding a long one in memory a second time.
func encodeReply(e *codec.Encoder, v resp.Value) {
	head := 0
	tail := v.AppendBinaryParts(nil, sinkFunc(func(part []byte) { head += len(part) }))
	e.Uvarint(uint64(head + len(tail)))
	if head > 0 {
		tail = v.AppendBinaryParts(nil, sinkFunc(func(part []byte) { e.Raw(unsafeString(part)) }))
	}
	e.Raw(unsafeString(tail))
}

// sinkFunc is a [resp.Sink] that must not keep its argument.
type sinkFunc func(part []byte)

func (f sinkFunc) Take(b []byte) []byte {
	f(b)
	return b[:0]
}

func decodeProposers(d *codec.Decoder, m *machine) {
	last := uint64(0)
	for i := range d.Count() {
		o := &proposer{id: d.Uint64(), node: d.Text(), seen: d.Varint(), maxSeq: d.Uvarint(), acked: d.Uvarint()}
		d.Ordered(i == 0 || o.id > last, "proposer")
		last = o.id
		for range d.Repeat {
			seq := d.Uvarint()
			end, _, some := o.done.Max()
			d.Ordered(!some || seq > end, "request")
			var replies []resp.Value
			for range d.Repeat {
				v, rest, err := resp.DecodeBinary([]byte(d.Text()))
				if d.Err == nil && (err != nil || len(rest) > 0) {
					d.Failf("malformed cached reply of proposer %x", o.id)
				}
				replies = append(replies, v)
			}
			o.cache(seq, slices.Clip(replies))
		}
		if d.Err != nil {
			return
		}
		m.proposers[o.id] = o
	}
}

// decodeRecord reads a key. It returns nil if d fails.
func decodeRecord(d *codec.Decoder, m *machine) *dict.Item[record] {
	b := d.Byte()
	k := object.Kind(b &^ (lockBit | plainLockBit))
	key := d.Text()
	has := extras{expiry: expiry.Time(d.Varint())}
	e := record{revision: revision(d.Uvarint()), token: d.Uvarint()}
	if e.revision&revisionForm != 0 {
		d.Failf("version of key %q is out of range", key)
	}
	if b&lockBit != 0 {
		has.lock = decodeLock(d)
	}
	if b&plainLockBit != 0 {
		has.plain = decodePlainLock(d)
	}
	if has.lock != nil && has.expiry.Absolute() {
		d.Failf("lock %q has an absolute deadline", key)
	}
	e.setExtras(has)
	e.Value = object.Decode(d, k, m.hasher(), true)
	if d.Err != nil {
		return nil
	}
	e.Value = e.Compact(m.cfg.PackedElements)
	return &dict.Item[record]{Key: key, Val: e}
}

// unchangedKey checks whether the snapshot's next key is identical in the earlier state, by encoding the earlier
// item and comparing bytes. If so, it consumes the key and returns that item. It returns nil otherwise, and for
// items too large to compare.
func unchangedKey(d *codec.Decoder, earlier *dict.Dict[record], scratch *codec.Encoder) *dict.Item[record] {
	head := d.Peek(1 + binary.MaxVarintLen64) // the kind byte and the key length
	if len(head) == 0 {
		return nil
	}
	length, used := binary.Uvarint(head[1:])
	if used <= 0 || length > codec.BufferSize/2 {
		return nil
	}
	name, end := 1+used, 1+used+int(length)
	b := d.Peek(end)
	if len(b) < end {
		return nil
	}
	old := earlier.Get(b[name:])
	if old == nil || old.Val.bytes(old.Key) > codec.BufferSize {
		return nil
	}
	encodeRecord(scratch, old.Key, &old.Val)
	if !d.Match(scratch) {
		return nil
	}
	return old
}
