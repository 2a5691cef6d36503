package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// FuzzRestore feeds arbitrary bytes to Restore. It must either reject them with bounded allocation, or return a
// consistent machine whose snapshot has the same bytes. Each input is also tried with a valid checksum, which
// mutations rarely have.
func FuzzRestore(f *testing.F) {
	for _, m := range []*machine{newMachine(testConfig()), sampleMachine(f), randomMachine(f, 1, 40)} {
		b := snapshotBytes(f, m)
		f.Add(b[:len(b)-8])
	}
	f.Add([]byte("PHSN\x01\x02eu"))
	// A session whose sub-session has 2 for a boolean. The sections after the sessions are empty.
	empty, after := snapshotBytes(f, newMachine(testConfig())), make([]byte, 2+command.Databases)
	f.Add(slices.Concat(empty[:len(empty)-8-len(after)-1], []byte("\x01\x01s\x02"), make([]byte, 8), []byte("\x01\x01g\x00\x02"), after))
	f.Fuzz(func(t *testing.T, b []byte) {
		tryRestore(t, b)
		tryRestore(t, binary.BigEndian.AppendUint64(bytes.Clone(b), xxhash.Sum64(b)))
	})
}

func tryRestore(t *testing.T, b []byte) {
	var m *machine
	var err error
	boundedAlloc(t, len(b), func() { m, err = restore(testConfig(), bytes.NewReader(b), nil) })
	if err != nil {
		if !errors.Is(err, codec.ErrCorrupt) || m != nil {
			t.Fatalf("Restore = %p, %v, want nil and ErrSnapshot", m, err)
		}
		return
	}
	checkInvariants(t, m)
	if again := snapshotBytes(t, m); !bytes.Equal(again, b) {
		t.Fatalf("snapshot\n%x\nre-encodes as\n%x", b, again)
	}
}

// randomMachine returns a machine that has applied random entries.
func randomMachine(t testing.TB, seed uint64, entries int) *machine {
	m := newMachine(testConfig())
	for _, entry := range randomLog(rand.New(rand.NewPCG(seed, 1)), entries) {
		applyBytes(t, m, entry)
	}
	return m
}

// checkInvariants checks that a machine's indexes and counters match its keys.
func checkInvariants(t *testing.T, m *machine) {
	t.Helper()
	for db, d := range m.ks {
		keys, due, streams, bytes := 0, 0, 0, int64(0)
		locks := map[uint64]bool{} // by hash
		d.keys.Each(func(key string, e record) bool {
			keys++
			bytes += e.weight(key)
			if e.bytes(key) != recount(key, &e) {
				t.Fatalf("database %d: %q takes %d bytes, but its counters say %d", db, key, recount(key, &e), e.bytes(key))
			}
			if e.lock() != nil || e.IsString() && strings.HasSuffix(key, ".lock") {
				hash := d.keys.Hasher.SumString(key)
				locks[hash] = true
				if !d.locks.hashes.Contains(hash) {
					t.Fatalf("database %d: %q is missing from the lock index", db, key)
				}
			}
			if e.expiry() != 0 {
				due++
			}
			if s, ok := e.Object().(*stream.Stream); ok {
				streams++
				checkStream(t, s)
			}
			if n := d.keys.Get([]byte(key)); n == nil || n.Key != key {
				t.Fatalf("database %d: lookup of stored key %q fails", db, key)
			}
			return true
		})
		if keys != d.keys.Len() || due != d.expiries.Len() {
			t.Fatalf("database %d has %d keys (counter: %d) and %d deadlines (index: %d)", db, keys, d.keys.Len(), due, d.expiries.Len())
		}
		if len(locks) != d.locks.hashes.Len() {
			t.Fatalf("database %d has %d locks, but %d in its index", db, len(locks), d.locks.hashes.Len())
		}
		if streams != d.streams {
			t.Fatalf("database %d has %d streams, but its counter says %d", db, streams, d.streams)
		}
		if bytes != d.keys.Bytes() {
			t.Fatalf("database %d takes %d bytes, but its counter says %d", db, bytes, d.keys.Bytes())
		}
		held := database{holderDeadlines: expiry.NewDeadlines(), sessionKeys: newSessionKeys()}
		ranks := newRankings(d.keys.Hasher)
		d.keys.Each(func(key string, e record) bool {
			held.indexHolders(key, nil, &e)
			ranks.replace(key, nil, &e)
			return true
		})
		describe := func(r rankings) string {
			x := r.records
			letters := map[string][]uint64{}
			for name, b := range x.backlogs.Each {
				if b.letters != nil {
					letters[name] = b.letters.Items()
				}
			}
			return fmt.Sprint(
				letters, r.locks.Items(), r.resources.Items(), r.heldLocks, r.references, x.backlogs.Len(),
				x.timers.Items(), x.pending.Items(), x.queued.Items(), x.ready.Items(), x.readyIndex.Items(),
				x.dead.Items(), x.completions, x.deadLetters, x.failing,
			)
		}
		if got, want := describe(d.rankings), describe(ranks); got != want {
			t.Fatalf("database %d: rankings %s, want %s", db, got, want)
		}
		if !slices.Equal(held.holderDeadlines.Items(), d.holderDeadlines.Items()) ||
			!slices.Equal(held.sessionKeys.tree.Items(), d.sessionKeys.tree.Items()) {
			t.Fatalf("database %d: session index %v and holder deadlines %v, want %v and %v",
				db, d.sessionKeys.tree.Items(), d.holderDeadlines.Items(), held.sessionKeys.tree.Items(), held.holderDeadlines.Items())
		}
		for sign, index := range map[int64][]expiry.Deadline{1: d.expiries.ByClock.Items(), -1: d.expiries.ByWall.Items()} {
			for _, next := range index {
				if n := d.keys.Get([]byte(next.Key)); n == nil || n.Val.expiry() != expiry.Time(sign*next.At) {
					t.Fatalf("database %d: expiry index lists key %q with wrong deadline %d", db, next.Key, next.At)
				}
			}
		}
	}
}

// These snapshots have valid checksums, but no machine would write them. A replica that accepted one could, for
// example, count a key twice and diverge.
func TestRestoreRejectsNonCanonicalSnapshots(t *testing.T) {
	piece := func(write func(e *codec.Encoder)) []byte {
		var b bytes.Buffer
		e := codec.NewEncoder(&b)
		write(e)
		e.Flush()
		return b.Bytes()
	}
	several := func(n int, element func(e *codec.Encoder, i int)) []byte {
		return piece(func(e *codec.Encoder) {
			e.Uvarint(uint64(n))
			for i := range n {
				element(e, i)
			}
		})
	}
	proposers := func(ids, seqs []uint64) []byte {
		m := newMachine(testConfig())
		return several(len(ids), func(e *codec.Encoder, i int) {
			m.proposers = map[uint64]*proposer{ids[i]: {id: ids[i]}}
			one := piece(func(e *codec.Encoder) { encodeProposers(e, m) })
			e.Raw(string(one[1 : len(one)-1])) // strip the counts of proposers and replies
			e.Raw(string(several(len(seqs), func(e *codec.Encoder, i int) { e.Uvarint(seqs[i]); e.Uvarint(0) })))
		})
	}
	names := []string{"a", "b", "c"} // keys, sorted below into hash order like those of a valid snapshot
	h := newMachine(testConfig()).hasher()
	slices.SortFunc(names, func(x, y string) int { return int(int64(h.Sum([]byte(x))) - int64(h.Sum([]byte(y)))) })
	key := func(name string, kind object.Kind) []byte {
		return append(append([]byte{byte(kind), 1}, name...), 0, 0, 0)
	}
	in, out, twice := []string{names[0], names[1]}, []string{names[1], names[0]}, []string{names[0], names[0]}
	keys := func(list []string) []byte {
		return several(len(list), func(e *codec.Encoder, i int) { e.Raw(string(key(list[i], object.KindString))); e.Text("v") })
	}
	value := func(kind object.Kind, list []string, rest ...byte) []byte {
		elements := several(len(list), func(e *codec.Encoder, i int) { e.Text(list[i]); e.Raw(string(rest)) })
		return slices.Concat([]byte{1}, key("k", kind), elements)
	}
	versioned := func(version uint64) []byte {
		return several(1, func(e *codec.Encoder, _ int) {
			e.Byte(byte(object.KindString))
			e.Text("k")
			e.Varint(0) // expiry
			e.Uvarint(version)
			e.Uvarint(0) // token
			e.Text("v")
		})
	}
	score := make([]byte, 8)
	none := []byte{0}
	empty := snapshotBytes(t, newMachine(testConfig()))
	header := empty[:len(empty)-8-2-3-command.Databases]
	orNone := func(section []byte) []byte {
		if section == nil {
			return none
		}
		return section
	}
	for _, tt := range []struct {
		what                         string
		proposers, scripts, database []byte
		ok                           bool
	}{
		{what: "nothing", ok: true},
		{what: "origins", proposers: proposers([]uint64{1, 2}, []uint64{1, 2}), ok: true},
		{what: "origins out of order", proposers: proposers([]uint64{2, 1}, nil)},
		{what: "an origin twice", proposers: proposers([]uint64{2, 2}, nil)},
		{what: "requests out of order", proposers: proposers([]uint64{1}, []uint64{2, 1})},
		{what: "a request twice", proposers: proposers([]uint64{1}, []uint64{2, 2})},
		{what: "scripts", scripts: several(2, func(e *codec.Encoder, i int) { e.Text(in[i]); e.Text("") }), ok: true},
		{
			what:    "scripts in another order",
			scripts: several(2, func(e *codec.Encoder, i int) { e.Text(out[i]); e.Text("") }),
			ok:      true,
		},
		{what: "a script twice", scripts: several(2, func(e *codec.Encoder, i int) { e.Text(twice[i]); e.Text("") })},
		{what: "keys", database: keys(in), ok: true},
		{what: "keys out of order", database: keys(out)},
		{what: "a key twice", database: keys(twice)},
		{what: "the highest version", database: versioned(1<<62 - 1), ok: true},
		{what: "a version that overflows", database: versioned(1 << 62)},
		{what: "members", database: value(object.KindSet, in), ok: true},
		{what: "members out of order", database: value(object.KindSet, out)},
		{what: "a member twice", database: value(object.KindSet, twice)},
		{what: "scores", database: value(object.KindZSet, in, score...), ok: true},
		{what: "scores out of order", database: value(object.KindZSet, out, score...)},
		{what: "a member with two scores", database: value(object.KindZSet, twice, score...)},
		{what: "fields", database: value(object.KindHash, in, 0), ok: true},
		{what: "fields out of order", database: value(object.KindHash, out, 0)},
		{what: "a field twice", database: value(object.KindHash, twice, 0)},
		{what: "no fields", database: value(object.KindHash, nil)},
		{what: "a longer number", scripts: []byte{0x80, 0}},
		{
			what: "a longer number in a reply",
			proposers: append(piece(func(e *codec.Encoder) {
				e.Uvarint(1)
				e.Uint64(1)
				e.Raw("\x00\x00\x00\x00\x01\x01\x01") // the remaining bytes of an encoded proposer with one cached reply
			}), 3, byte(resp.Integer), 0x80, 0),
		},
	} {
		b := slices.Concat(header, orNone(tt.proposers), orNone(tt.scripts), []byte{0, 0, 0}, orNone(tt.database),
			make([]byte, command.Databases-1))
		b = binary.BigEndian.AppendUint64(b, xxhash.Sum64(b))
		m, err := restore(testConfig(), bytes.NewReader(b), nil)
		if (err == nil) != tt.ok || err != nil && !errors.Is(err, codec.ErrCorrupt) {
			t.Errorf("%s: unexpected result of Restore: error %v", tt.what, err)
		} else if tt.ok && !bytes.Equal(snapshotBytes(t, m), b) {
			t.Errorf("%s: %x re-encodes as %x", tt.what, b, snapshotBytes(t, m))
		}
	}
}
