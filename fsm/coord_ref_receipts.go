package fsm

import (
	"bytes"
	"cmp"
	"iter"
	"strings"

	"github.com/tidwall/btree"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/heapsize"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const (
	// receiptTTL is how long the outcome of a REF.MERGE is remembered for retries, in ms. Retries normally take
	// seconds; the margin covers suspended or partitioned clients.
	receiptTTL = 10 * 60 * 1000
	// maxReceiptBytes bounds the memory of a group's REF.MERGE receipts. Above it the oldest are evicted.
	maxReceiptBytes = 32 << 20
	// receiptBytes is the memory of one REF.MERGE receipt, excluding its strings.
	receiptBytes = 112
	// maxReceiptExpiries limits how many expired receipts one log entry deletes. Lookups skip the rest.
	maxReceiptExpiries = 1024
)

// receipt records that an owner's REF.MERGE was applied, so that a retry gets the original outcome. It is kept
// even after the owner's session has ended and the payload was stored. It is immutable.
type receipt struct {
	db       int
	resource resource
	owner    string
	at       int64 // cluster clock in ms when the merge was applied

	// The remaining fields hold the original reply to REF.MERGE.
	count         int
	last          bool
	modifications int64
	generation    uint64
}

func (a *receipt) compareName(b *receipt) int {
	return cmp.Or(
		cmp.Compare(a.db, b.db),
		strings.Compare(string(a.resource), string(b.resource)),
		strings.Compare(a.owner, b.owner),
	)
}

func (a *receipt) bytes() int64 {
	return receiptBytes + heapsize.Text(string(a.resource)) + heapsize.Text(a.owner)
}

// receipts holds a group's records of applied REF.MERGE calls. They are replicated state, but not keys:
// FLUSHALL, backups and the mirror do not see them.
type receipts struct {
	ttl           int64                   // see receiptTTL
	byName, byAge *btree.BTreeG[*receipt] // two indexes of the receipts; nil while there are none
	bytes         int64
	// evicted is the cluster clock time up to which unexpired receipts may have been evicted, or 0.
	evicted int64
}

func (s *receipts) len() int {
	if s.byName == nil {
		return 0
	}
	return s.byName.Len()
}

// empty reports whether no REF.MERGE receipt is stored or was evicted, so that a snapshot can omit them.
func (s *receipts) empty() bool { return s.len() == 0 && s.evicted == 0 }

// clone returns a copy in O(1).
func (s *receipts) clone() receipts {
	c := *s
	if s.byName != nil {
		c.byName = s.byName.Copy()
		c.byAge = s.byAge.Copy()
	}
	return c
}

// add stores a receipt, and evicts the oldest while the total exceeds maxReceiptBytes.
func (s *receipts) add(r *receipt) {
	if s.byName == nil {
		options := btree.Options{NoLocks: true}
		s.byName = btree.NewBTreeGOptions(func(a, b *receipt) bool { return a.compareName(b) < 0 }, options)
		s.byAge = btree.NewBTreeGOptions(func(a, b *receipt) bool {
			return a.at < b.at || a.at == b.at && a.compareName(b) < 0
		}, options)
	}
	if old, replaced := s.byName.Set(r); replaced {
		s.byAge.Delete(old)
		s.bytes -= old.bytes()
	}
	s.byAge.Set(r)
	for s.bytes += r.bytes(); s.bytes > maxReceiptBytes; {
		s.evictUpTo(s.dropOldest().at)
	}
}

// evictUpTo records that receipts created up to cluster clock time at may be missing. It stores at least 1, because 0
// means that none are.
func (s *receipts) evictUpTo(at int64) { s.evicted = max(s.evicted, at, 1) }

func (s *receipts) dropOldest() *receipt {
	r, _ := s.byAge.Min()
	s.drop(r)
	return r
}

func (s *receipts) drop(r *receipt) {
	s.byAge.Delete(r)
	s.byName.Delete(r)
	s.bytes -= r.bytes()
	if s.byName.Len() == 0 {
		s.byName = nil
		s.byAge = nil
	}
}

// expire deletes expired receipts.
func (s *receipts) expire(now int64) {
	if s.evicted+s.ttl < now { // the evicted receipts would have expired anyway
		s.evicted = 0
	}
	for n := 0; n < maxReceiptExpiries && s.byAge != nil; n++ {
		if oldest, _ := s.byAge.Min(); oldest.at+s.ttl >= now {
			return
		}
		s.dropOldest()
	}
}

// window returns the retry window of REF.MERGE in ms: every more recent merge still has its receipt. The
// cluster clock never runs faster than real time, so a client may compare the result with its own clock.
func (s *receipts) window(now int64) int64 {
	if s.evicted == 0 {
		return s.ttl
	}
	return min(max(now-s.evicted-1, 0), s.ttl)
}

// all yields the receipts, sorted by database, resource and owner.
func (s *receipts) all() iter.Seq[*receipt] { return s.from(&receipt{}) }

func (s *receipts) from(first *receipt) iter.Seq[*receipt] {
	return func(yield func(*receipt) bool) {
		if s.byName != nil {
			s.byName.Ascend(first, yield)
		}
	}
}

// receipt returns the record of an owner's applied REF.MERGE on a resource, or nil.
func (v *view) receipt(r resource, owner string) *receipt {
	s := &v.machine().receipts
	if s.byName == nil {
		return nil
	}
	if found, ok := s.byName.Get(&receipt{db: v.db, resource: r, owner: owner}); ok && found.at+s.ttl >= v.now() {
		return found
	}
	return nil
}

func (t *txn) commitReceipts() {
	if t.evicted != 0 {
		t.machine().receipts.evictUpTo(t.evicted)
	}
	for _, r := range t.droppedReceipts {
		t.machine().receipts.drop(r)
	}
	for _, r := range t.receipts {
		t.machine().receipts.add(r)
	}
	t.machine().sum.receipts(&t.machine().receipts)
}

func (d *digest) receipts(s *receipts) {
	d.buf = append(d.buf, digestReceipts)
	d.number(uint64(s.bytes))
	d.number(uint64(s.evicted))
	d.spill()
}

// encodeReceipt encodes a receipt with its age instead of its time, because groups have independent clocks.
func encodeReceipt(e *codec.Encoder, r *receipt, now int64) {
	e.Byte(byte(r.db))
	e.Text(string(r.resource))
	e.Text(r.owner)
	e.Varint(now - r.at)
	e.Uvarint(uint64(r.count))
	e.Bool(r.last)
	e.Varint(r.modifications)
	e.Uvarint(r.generation)
	e.Spill()
}

func decodeReceipt(d *codec.Decoder, now int64) *receipt {
	r := &receipt{
		db:            int(d.Byte()),
		resource:      resource(d.Text()),
		owner:         d.Text(),
		at:            now - d.Varint(),
		count:         int(d.Uvarint()),
		last:          d.Bool(),
		modifications: d.Varint(),
		generation:    d.Uvarint(),
	}
	if r.db >= command.Databases {
		d.Failf("database %d out of range", r.db)
	}
	return r
}

func encodeReceipts(e *codec.Encoder, m *machine) {
	e.Varint(m.receipts.evicted)
	e.Uvarint(uint64(m.receipts.len()))
	for r := range m.receipts.all() {
		encodeReceipt(e, r, m.clock)
	}
}

func decodeReceipts(d *codec.Decoder, m *machine) {
	m.receipts.evicted = d.Varint()
	var last *receipt
	for range d.Count() {
		r := decodeReceipt(d, m.clock)
		d.Ordered(last == nil || last.compareName(r) < 0, "receipt")
		if d.Err != nil {
			return
		}
		m.receipts.add(r)
		last = r
	}
}

// MoveReceipts is the command that loads the REF.MERGE receipts of migrating keys: see [Backup.ReceiptChunks].
const MoveReceipts = "move.receipts"

func (b *backup) ReceiptChunks(size int, keys []KeyName) iter.Seq[string] {
	return func(yield func(string) bool) {
		s, now := &b.m.receipts, b.m.clock
		var chunk bytes.Buffer
		e := codec.NewEncoder(&chunk)
		// pending is set while the chunk has something to send. A shortened retry window must reach the target even if
		// there are no receipts.
		pending := s.window(now) < s.ttl
		e.Varint(s.window(now))
		for _, k := range keys {
			name, ok := resourceOfNodelist(k.Key)
			if !ok {
				continue
			}
			for r := range s.from(&receipt{db: k.DB, resource: name}) {
				if r.db != k.DB || r.resource != name {
					break
				}
				encodeReceipt(e, r, now)
				e.Flush()
				if chunk.Len() < size {
					pending = true
					continue
				}
				if !yield(chunk.String()) {
					return
				}
				chunk.Reset()
				e.Varint(s.window(now))
				pending = false
			}
		}
		e.Flush()
		if pending {
			yield(chunk.String())
		}
	}
}

// moveReceiptsCmd loads the REF.MERGE receipts of migrated keys. It is idempotent: receipts never change.
//
//	MOVE.RECEIPTS number chunk
func moveReceiptsCmd(t *txn, args [][]byte) resp.Value {
	if _, ok := t.currentMigration(args); !ok {
		return errtext.Migration
	}
	d := codec.NewBytesDecoder(args[2])
	// A chunk starts with the source's retry window. If the source has evicted receipts, this group lacks them too, and
	// must not report a longer window. This is the inverse of [receipts.window], on this group's clock.
	if window := d.Varint(); window < t.machine().receipts.ttl {
		t.evicted = max(t.now()-window-1, 1)
	}
	for d.Err == nil && d.More() {
		t.receipts = append(t.receipts, decodeReceipt(d, t.now()))
	}
	if d.Err != nil {
		return errtext.Migration
	}
	return resp.OK
}

// receiptsWithoutKey yields the key phonon_R.nodelist, and the size of one receipt, for each resource R that
// has REF.MERGE receipts although that key does not exist.
//
// Receipts migrate with that key, but outlive it, because releasing the last reference deletes it. A migration that
// visited only the existing keys would leave them behind.
func (m *machine) receiptsWithoutKey() iter.Seq2[KeyName, int64] {
	return func(yield func(KeyName, int64) bool) {
		var last *receipt
		for r := range m.receipts.all() {
			if last != nil && last.db == r.db && last.resource == r.resource {
				continue
			}
			last = r
			key := r.resource.nodelist()
			if !m.ks[r.db].keys.Has(key) && !yield(KeyName{DB: r.db, Key: string(key)}, r.bytes()) {
				return
			}
		}
	}
}
