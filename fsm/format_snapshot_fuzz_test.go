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
		if !errors.Is(err, ErrSnapshot) || m != nil {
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
		keys, due, streams, locks, bytes := 0, 0, 0, 0, int64(0)
		d.keys.each(func(key string, e record) bool {
			keys++
			if bytes += e.footprint(key); e.bytes(key) != recount(key, &e) {
				t.Fatalf("database %d: %q takes %d bytes, but its counters say %d", db, key, recount(key, &e), e.bytes(key))
			}
			if e.lock() != nil || e.isString() && strings.HasSuffix(key, ".lock") {
				locks++
				if d.locks.get([]byte(key)) == nil {
					t.Fatalf("database %d: %q is missing from the lock index", db, key)
				}
			}
			if e.expiry() != 0 {
				due++
			}
			if s, ok := e.obj().(stream); ok {
				streams++
				checkStream(t, s)
			}
			if n := d.keys.get([]byte(key)); n == nil || n.key != key {
				t.Fatalf("database %d: lookup of stored key %q fails", db, key)
			}
			return true
		})
		if keys != d.keys.len() || due != d.expiries.len() {
			t.Fatalf("database %d has %d keys (counter: %d) and %d deadlines (index: %d)", db, keys, d.keys.len(), due, d.expiries.len())
		}
		if locks != d.locks.len() {
			t.Fatalf("database %d has %d locks, but %d in its index", db, locks, d.locks.len())
		}
		if streams != d.streams {
			t.Fatalf("database %d has %d streams, but its counter says %d", db, streams, d.streams)
		}
		if bytes != d.keys.bytes {
			t.Fatalf("database %d takes %d bytes, but its counter says %d", db, bytes, d.keys.bytes)
		}
		held := database{holderDeadlines: newDeadlines(), sessionKeys: newSessionKeys()}
		ranks := newRankings(d.keys.hash)
		d.keys.each(func(key string, e record) bool {
			held.indexHolders(key, nil, &e)
			ranks.replace(key, nil, &e)
			return true
		})
		describe := func(r rankings) string {
			x := r.records
			return fmt.Sprint(r.locks.Items(), r.resources.Items(), r.heldLocks, r.references, x.backlogs.len(), x.timers.Items(),
				x.pending.Items(), x.queued.Items(), x.ready.Items(), x.dead.Items(), x.completions, x.deadLetters, x.failing)
		}
		if got, want := describe(d.rankings), describe(ranks); got != want {
			t.Fatalf("database %d: rankings %s, want %s", db, got, want)
		}
		if !slices.Equal(held.holderDeadlines.Items(), d.holderDeadlines.Items()) || !slices.Equal(held.sessionKeys.tree.Items(), d.sessionKeys.tree.Items()) {
			t.Fatalf("database %d: session index %v and holder deadlines %v, want %v and %v",
				db, d.sessionKeys.tree.Items(), d.holderDeadlines.Items(), held.sessionKeys.tree.Items(), held.holderDeadlines.Items())
		}
		for sign, index := range map[int64][]deadline{1: d.expiries.byClock.Items(), -1: d.expiries.byWall.Items()} {
			for _, next := range index {
				if n := d.keys.get([]byte(next.key)); n == nil || n.val.expiry() != expiry(sign*next.at) {
					t.Fatalf("database %d: expiry index lists key %q with wrong deadline %d", db, next.key, next.at)
				}
			}
		}
	}
}

// These snapshots have valid checksums, but no machine would write them. A replica that accepted one could, for
// example, count a key twice and diverge.
func TestRestoreRejectsNonCanonicalSnapshots(t *testing.T) {
	piece := func(write func(e *encoder)) []byte {
		e := newEncoder(nil)
		write(e)
		return e.buf
	}
	several := func(n int, element func(e *encoder, i int)) []byte {
		return piece(func(e *encoder) {
			e.uvarint(uint64(n))
			for i := range n {
				element(e, i)
			}
		})
	}
	proposers := func(ids, seqs []uint64) []byte {
		m := newMachine(testConfig())
		return several(len(ids), func(e *encoder, i int) {
			m.proposers = map[uint64]*proposer{ids[i]: {id: ids[i]}}
			one := piece(func(e *encoder) { e.proposers(m) })
			e.buf = append(e.buf, one[1:len(one)-1]...) // strip the counts of proposers and replies
			e.buf = append(e.buf, several(len(seqs), func(e *encoder, i int) { e.uvarint(seqs[i]); e.uvarint(0) })...)
		})
	}
	names := []string{"a", "b", "c"} // keys, sorted below into hash order like those of a valid snapshot
	h := newMachine(testConfig()).hasher()
	slices.SortFunc(names, func(x, y string) int { return int(int64(h.sum([]byte(x))) - int64(h.sum([]byte(y)))) })
	key := func(name string, kind kind) []byte {
		return append(append([]byte{byte(kind), 1}, name...), 0, 0, 0)
	}
	in, out, twice := []string{names[0], names[1]}, []string{names[1], names[0]}, []string{names[0], names[0]}
	keys := func(list []string) []byte {
		return several(len(list), func(e *encoder, i int) { e.buf = append(e.buf, key(list[i], kindString)...); e.string("v") })
	}
	value := func(kind kind, list []string, rest ...byte) []byte {
		elements := several(len(list), func(e *encoder, i int) { e.string(list[i]); e.buf = append(e.buf, rest...) })
		return slices.Concat([]byte{1}, key("k", kind), elements)
	}
	score := make([]byte, 8)
	none := []byte{0}
	empty := snapshotBytes(t, newMachine(testConfig()))
	header := empty[:len(empty)-8-2-3-command.Databases]
	for _, tt := range []struct {
		what                         string
		proposers, scripts, database []byte
		ok                           bool
	}{
		{"nothing", none, none, none, true},
		{"origins", proposers([]uint64{1, 2}, []uint64{1, 2}), none, none, true},
		{"origins out of order", proposers([]uint64{2, 1}, nil), none, none, false},
		{"an origin twice", proposers([]uint64{2, 2}, nil), none, none, false},
		{"requests out of order", proposers([]uint64{1}, []uint64{2, 1}), none, none, false},
		{"a request twice", proposers([]uint64{1}, []uint64{2, 2}), none, none, false},
		{"scripts", none, several(2, func(e *encoder, i int) { e.string(in[i]); e.string("") }), none, true},
		{"scripts in another order", none, several(2, func(e *encoder, i int) { e.string(out[i]); e.string("") }), none, true},
		{"a script twice", none, several(2, func(e *encoder, i int) { e.string(twice[i]); e.string("") }), none, false},
		{"keys", none, none, keys(in), true},
		{"keys out of order", none, none, keys(out), false},
		{"a key twice", none, none, keys(twice), false},
		{"members", none, none, value(kindSet, in), true},
		{"members out of order", none, none, value(kindSet, out), false},
		{"a member twice", none, none, value(kindSet, twice), false},
		{"scores", none, none, value(kindZSet, in, score...), true},
		{"scores out of order", none, none, value(kindZSet, out, score...), false},
		{"a member with two scores", none, none, value(kindZSet, twice, score...), false},
		{"fields", none, none, value(kindHash, in, 0), true},
		{"fields out of order", none, none, value(kindHash, out, 0), false},
		{"a field twice", none, none, value(kindHash, twice, 0), false},
		{"no fields", none, none, value(kindHash, nil), false},
		{"a longer number", none, []byte{0x80, 0}, none, false},
		{"a longer number in a reply", append(piece(func(e *encoder) {
			e.uvarint(1)
			e.uint64(1)
			e.buf = append(e.buf, 0, 0, 0, 0, 1, 1, 1) // the remaining bytes of an encoded proposer with one cached reply
		}), 3, byte(resp.Integer), 0x80, 0), none, none, false},
	} {
		b := slices.Concat(header, tt.proposers, tt.scripts, []byte{0, 0, 0}, tt.database, make([]byte, command.Databases-1))
		b = binary.BigEndian.AppendUint64(b, xxhash.Sum64(b))
		m, err := restore(testConfig(), bytes.NewReader(b), nil)
		if (err == nil) != tt.ok || err != nil && !errors.Is(err, ErrSnapshot) {
			t.Errorf("%s: unexpected result of Restore: error %v", tt.what, err)
		} else if tt.ok && !bytes.Equal(snapshotBytes(t, m), b) {
			t.Errorf("%s: %x re-encodes as %x", tt.what, b, snapshotBytes(t, m))
		}
	}
}
