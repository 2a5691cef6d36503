package fsm

import (
	"testing"

	"github.com/cespare/xxhash/v2"

	"phonond/scripts/harness/collections"
)

// The sums come from a release that stores every collection in B-trees. Its log must replay with the same
// replies, random choices, cursors, memory estimates and snapshots.
func TestCollectionsMatchReleasesWithoutPacks(t *testing.T) {
	r, w, all := harnessAtLevel(t, unlogged), collections.New("", 1), xxhash.New()
	for n := range 8000 {
		all.Write(r.run(callOf(0, w.Next()...))[0].AppendBinary(nil))
		if n%100 == 0 {
			r.m.Snapshot().WriteTo(all)
		}
	}
	got := [...]uint64{all.Sum64(), r.m.sum.sum, uint64(bytesUnpacked(r.m))}
	if want := [...]uint64{0xcbb80b625177c133, 0xb496915d1e5aeae7, 0xe48}; got != want {
		t.Errorf("sum of replies and snapshots, digest and bytes = %#x, want %#x", got, want)
	}
}
