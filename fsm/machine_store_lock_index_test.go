package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"phonond/fsm/internal/dict"
)

// Two of the keys have the same hash. The database is often empty, and its clones must not see later writes.
func TestLockIndexScansLikeDictOfLocks(t *testing.T) {
	keys := []string{"m13254477", "m36235194", "a.lock"}
	r := newHarness(t)
	if h := r.m.hasher(); h.SumString(keys[0]) != h.SumString(keys[1]) {
		t.Fatal("the keys do not collide")
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	sizes := map[*machine]int64{}
	for range 1000 {
		switch key := keys[rnd.IntN(len(keys))]; rnd.IntN(5) {
		case 0, 1:
			r.do("LOCK.ACQUIRE", key, fmt.Sprint("owner", rnd.IntN(3)), "1000", "SHARED")
		case 2:
			r.do("SET", key, "value")
		default:
			r.do("DEL", key)
		}
		if rnd.IntN(2) == 0 {
			sizes[r.m.clone()] = r.m.Bytes()
		}
	}
	for m, size := range sizes {
		if m.Bytes() != size {
			t.Fatalf("a clone has changed from %d bytes to %d", size, m.Bytes())
		}
		checkInvariants(t, m)
		checkLockPages(t, &m.ks[0])
	}
}

func checkLockPages(t *testing.T, d *database) {
	model := dict.New(d.keys.Hasher, keyWeight)
	for key, e := range d.keys.Each {
		if e.isLock(key) {
			model.Set(key, e)
		}
	}
	for count := 1; count <= 3; count++ {
		for cursor, more := uint64(0), true; more; more = cursor != 0 {
			var got, want []string
			next := d.locks.scan(d.keys, cursor, count, func(key string, _ record) { got = append(got, key) })
			cursor = model.Scan(cursor, count, func(key string, _ record) { want = append(want, key) })
			if next != cursor || !slices.Equal(got, want) {
				t.Fatalf("page %q with cursor %d, want %q with %d", got, next, want, cursor)
			}
		}
	}
}
