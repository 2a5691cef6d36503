package fsm

import (
	"encoding/binary"
	"slices"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A key's version cannot tell EXEC that a missing key was created and deleted again, and it changes when the key
// migrates. So WATCH registers its keys in the state, and gets a stamp for each. A write changes the key's stamp, and
// nothing else does: the registration migrates with the key.
//
// Only a key's first WATCH in a generation needs a log entry, and a key that nobody watches costs nothing.

// Clients never remove their registrations. Instead, the state keeps two sets of them, called generations. WATCH puts a
// key into the current one. When that is too old or too large, it becomes the previous one, whose content is dropped.

// Watch is the command that registers keys, and returns their stamps.
const Watch = "watch.keys"

// A generation of registrations ends at either limit. A registration lasts for its own generation and the next.
// A leader with little free memory ends it earlier: see [TrimWatches].
const (
	watchTTL      = 60 * 60 * 1000 // ms
	MaxWatchBytes = 16 << 20
)

// TrimWatches is the command that fits the registrations into a budget of bytes per generation. The budget depends on a
// node's memory, so the leader logs it, and replicas never use their own.
const TrimWatches = "watch.trim"

// watchGrace is how long a trim spares a previous generation that has outgrown the budget, in ms. Its last keys were
// watched just before it ended, so their transactions may still be open.
const watchGrace = 10_000

// stampBits marks a stamp, which takes the place of a version in a request's reads. They are bits 62 and 61, which
// leaves the lower 61 bits for a hash: see [machine.newStamp].
const stampBits = absentBit | absentBit>>1

// IsStamp reports whether a watched version is a stamp, which stays valid if its key migrates.
func IsStamp(version uint64) bool { return version&stampBits == stampBits }

// registration is what the state knows of a watched key.
type registration struct {
	missing bool   // the key does not exist
	stamp   uint64 // 0 if the stamp derives from the key's version
}

// watches holds the registrations by [watchName]. A name is in at most one generation.
type watches struct {
	current, previous *dict.Dict[registration]
	since             int64 // cluster clock at which the current generation began; meaningless if both are empty
}

func newWatches(h dict.Hasher) watches {
	return watches{current: newGeneration(h), previous: newGeneration(h)}
}

func newGeneration(h dict.Hasher) *dict.Dict[registration] {
	return dict.New(h, func(n *dict.Item[registration]) int64 { return heapsize.Key + heapsize.Text(n.Key) })
}

// watchName appends the name of a registration to buf: one byte for the database, then the key.
func watchName[T string | []byte](buf []byte, db int, key T) []byte {
	return append(append(buf, byte(db)), key...)
}

func (w *watches) empty() bool { return w.current.Len()+w.previous.Len() == 0 }

func (w *watches) bytes() int64 { return w.current.Bytes() + w.previous.Bytes() }

func (w *watches) clone() watches {
	return watches{current: w.current.Clone(), previous: w.previous.Clone(), since: w.since}
}

// find returns a registration and its generation, which is nil if there is none.
func (w *watches) find(name []byte) (registration, *dict.Dict[registration]) {
	for _, generation := range [...]*dict.Dict[registration]{w.current, w.previous} {
		if n := generation.Get(name); n != nil {
			return n.Val, generation
		}
	}
	return registration{}, nil
}

// editWatches calls f for each registration, and replaces it with the result, or deletes it if keep is false.
func (m *machine) editWatches(f func(db int, key []byte, r registration) (_ registration, keep bool)) {
	for _, generation := range [...]*dict.Dict[registration]{m.watches.current, m.watches.previous} {
		for name, old := range generation.Clone().Each {
			switch r, keep := f(int(name[0]), []byte(name[1:]), old); {
			case !keep:
				generation.Delete([]byte(name))
			case r != old:
				generation.Set(name, r)
			}
		}
	}
}

// expireWatches begins a new generation if the current one has reached a limit.
func (m *machine) expireWatches() {
	if w := &m.watches; !w.empty() && (m.clock > w.since+watchTTL || w.current.Bytes() > MaxWatchBytes) {
		m.beginWatchGeneration()
	}
}

func (m *machine) beginWatchGeneration() {
	m.watches = watches{current: newGeneration(m.hasher()), previous: m.watches.current, since: m.clock}
}

// previousOutgrown reports whether the previous generation is to be dropped before the current one ends. Every
// generation ends somewhat above its budget, so only twice as much shows that the budget has shrunk.
func (w *watches) previousOutgrown(budget, clock int64) bool {
	return w.previous.Bytes()/2 > budget && clock > w.since+watchGrace
}

func (m *machine) WatchBytes() int64 { return m.watches.bytes() }

func (m *machine) WatchesExceed(budget, clock int64) bool {
	if m.legacyUntrimmedWatches() {
		return false
	}
	return m.watches.current.Bytes() > budget || m.watches.previousOutgrown(budget, clock)
}

// trimWatchesCmd implements WATCH.TRIM budget. It does nothing if the registrations fit, so a leader may repeat it in
// every entry until the first is applied.
func trimWatchesCmd(t *txn, args [][]byte) resp.Value {
	budget, ok := numeric.ParseInt(args[1])
	if !ok || budget <= 0 {
		return resp.ErrNotInteger
	}
	t.watchBudget = budget
	return resp.OK
}

func (m *machine) trimWatches(budget int64) {
	switch w := &m.watches; {
	case w.current.Bytes() > budget:
		m.beginWatchGeneration()
	case w.previousOutgrown(budget, m.clock):
		w.previous = newGeneration(m.hasher())
	}
}

// The origins of stamps. With a version of the group, each identifies one state of a key.
const (
	ofVersion = iota
	ofMissing
	ofSwap
)

// newStamp returns a stamp that no other group, origin or version yields, but for a collision of 61 bits.
func (m *machine) newStamp(origin byte, version uint64) uint64 {
	input := binary.BigEndian.AppendUint64([]byte{origin}, version)
	return stampBits | m.hasher().Sum(append(input, m.cfg.Group...))>>3
}

// stamp returns a key's stamp, or 0 if it is missing and not registered as such. fresh reports whether the key has a
// valid registration in the current generation, so that WATCH need not register it again.
//
// A stamp that is stored in the registration takes precedence, which is how it survives a migration. A write clears it
// (see [machine.touchWatch]), and the stamp is then a hash of the key's version.
func (m *machine) stamp(db int, key []byte) (stamp uint64, fresh bool) {
	version := m.Version(db, key)
	r, generation := m.watches.find(watchName(nil, db, key))
	// The registration and the version disagree for a key that has expired, until it is deleted.
	registered := generation != nil && r.missing == (version == 0)
	switch {
	case registered && r.stamp != 0:
		stamp = r.stamp
	case version != 0:
		if !m.legacySwapKeepsStamps() {
			// SWAPDB keeps the versions of the keys that it brings in. Without its own version, a second one would
			// restore the stamp of a key whose registration was dropped.
			version = max(version, m.deletions.byDatabase[db])
		}
		stamp = m.newStamp(ofVersion, version)
	}
	return stamp, registered && generation == m.watches.current
}

// watchNoOp replies to WATCH.KEYS key [key ...] if all keys are registered in the current generation.
func watchNoOp(v *view, args [][]byte) (resp.Value, bool) {
	stamps := make([]resp.Value, len(args)-1)
	for i, key := range args[1:] {
		stamp, fresh := v.machine().stamp(v.db, key)
		if !fresh {
			return resp.Value{}, false
		}
		stamps[i] = resp.Int64(int64(stamp))
	}
	return resp.List(stamps...), true
}

// watchCmd implements WATCH.KEYS key [key ...]. It registers each key, and keeps the stamp of one that has any.
func watchCmd(t *txn, args [][]byte) resp.Value {
	m := t.machine()
	stamps := make([]resp.Value, len(args)-1)
	for i, key := range args[1:] {
		r := registration{missing: t.find(key) == nil}
		r.stamp, _ = m.stamp(t.db, key)
		if r.stamp == 0 {
			r.stamp = m.newStamp(ofMissing, m.version)
		}
		t.watches = append(t.watches, stagedWatch{dbKey: dbKey{db: t.db, key: string(key)}, registration: r})
		stamps[i] = resp.Int64(int64(r.stamp))
	}
	return resp.List(stamps...)
}

type stagedWatch struct {
	dbKey
	registration
}

// commitWatches drops the registrations that t.unwatched selects, and puts the command's own into the current
// generation.
func (t *txn) commitWatches() {
	m := t.machine()
	if t.unwatched != nil {
		m.editWatches(func(_ int, key []byte, r registration) (registration, bool) { return r, !t.unwatched(key) })
	}
	if m.watches.empty() {
		m.watches.since = m.clock
	}
	for _, w := range t.watches {
		name := watchName(nil, w.db, w.key)
		m.watches.previous.Delete(name)
		m.watches.current.Set(string(name), w.registration)
		if w.missing && m.cfg.Changed != nil && m.outgoing([]byte(w.key)) {
			// The registration must migrate although its key does not exist. The migration may have scanned the keys
			// already, and learns of later ones only as changes.
			m.cfg.Changed(w.db, w.key, "")
		}
	}
}

// touchWatch changes the stamp of a key that was stored or deleted.
func (m *machine) touchWatch(db int, key string, gone bool) {
	if m.watches.empty() {
		return
	}
	var buf [128]byte
	name := watchName(buf[:0], db, key)
	switch r, generation := m.watches.find(name); {
	case generation == nil: // nobody watches the key
	case gone && r.missing: // the key had expired before WATCH
	case !gone && !m.Serves([]byte(key)): // a migration loads the key
	case gone, r.missing: // deleted or created: the registration no longer describes the key
		generation.Delete(name)
	case r.stamp != 0: // overwritten: from now on, the stamp derives from the key's version
		generation.Set(string(name), registration{})
	}
}

// flushWatches changes the stamps of the keys that FLUSHDB is about to delete.
func (m *machine) flushWatches(flushed int) {
	m.editWatches(func(db int, key []byte, r registration) (registration, bool) {
		return r, db != flushed || r.missing || !m.Serves(key)
	})
}

// swapWatches changes the stamps of the keys that exist in either of two databases that were just swapped. A second
// SWAPDB restores their versions, but not their stamps.
func (m *machine) swapWatches(a, b int) {
	m.editWatches(func(db int, key []byte, r registration) (registration, bool) {
		if (db == a || db == b) && (m.Version(a, key) != 0 || m.Version(b, key) != 0) {
			r = registration{missing: m.Version(db, key) == 0, stamp: m.newStamp(ofSwap, m.version)}
		}
		return r, true
	})
}

func (m *machine) WatchMigrated(r *oplog.Request) *WrongGroup {
	moved := func(read command.KeyVersion) bool { return IsStamp(read.Version) && !m.Serves(read.Key) }
	if m.migration == nil || !slices.ContainsFunc(r.Reads, moved) {
		return nil
	}
	return m.wrongGroup()
}

// MoveWatches is the command that loads the registrations of migrating keys: see [Backup.WatchChunks].
const MoveWatches = "move.watches"

func (b *backup) WatchChunks(size int, keys []KeyName) (chunks []string) {
	if b.m.watches.empty() {
		return nil
	}
	var chunk []byte
	for _, k := range keys {
		name := watchName(nil, k.DB, k.Key)
		r, generation := b.m.watches.find(name)
		stamp, _ := b.m.stamp(k.DB, name[1:])
		if generation == nil || stamp == 0 {
			continue
		}
		chunk = appendWatch(chunk, string(name), registration{missing: r.missing, stamp: stamp})
		if len(chunk) >= size {
			chunks, chunk = append(chunks, string(chunk)), nil
		}
	}
	if len(chunk) > 0 {
		chunks = append(chunks, string(chunk))
	}
	return chunks
}

// eachMissingWatch yields the watched keys that are not stored.
func (m *machine) eachMissingWatch(yield func(KeyName, int64) bool) {
	for _, generation := range [...]*dict.Dict[registration]{m.watches.current, m.watches.previous} {
		for name := range generation.Each {
			k := KeyName{DB: int(name[0]), Key: name[1:]}
			if !m.ks[k.DB].keys.Has([]byte(k.Key)) && !yield(k, int64(len(name))) {
				return
			}
		}
	}
}

func appendWatch(b []byte, name string, r registration) []byte {
	b = append(binary.AppendUvarint(b, uint64(len(name))), name...)
	return binary.AppendUvarint(append(b, byte(resp.Flag(r.missing).Int)), r.stamp)
}

func decodeWatch(d *codec.Decoder) (name string, r registration) {
	name, r = d.Text(), registration{missing: d.Bool(), stamp: d.Uvarint()}
	if d.Err == nil && (name == "" || name[0] >= command.Databases) {
		d.Failf("invalid watched key %q", name)
	}
	return name, r
}

func encodeWatches(e *codec.Encoder, w *watches) {
	for _, generation := range [...]*dict.Dict[registration]{w.current, w.previous} {
		e.Uvarint(uint64(generation.Len()))
		for name, r := range generation.Each {
			e.Raw(string(appendWatch(nil, name, r)))
			e.Spill()
		}
	}
	if !w.empty() {
		e.Varint(w.since)
	}
}

func decodeWatches(d *codec.Decoder, w *watches) {
	for _, generation := range [...]*dict.Dict[registration]{w.current, w.previous} {
		for range d.Repeat {
			name, r := decodeWatch(d)
			d.Ordered(d.Err != nil || generation.Load(name, r), "watched key")
		}
	}
	if !w.empty() {
		w.since = d.Varint()
	}
}
