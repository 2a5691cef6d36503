package snapshotbench

import (
	"testing"
	"time"
)

// TestSnapshotBenchmarkKeepsAllKeys measures a small group. measure itself checks that no key is lost.
func TestSnapshotBenchmarkKeepsAllKeys(t *testing.T) {
	o := options{keys: 3000, keySize: 12, valueSize: 5, rate: 500, before: 200 * time.Millisecond, dir: t.TempDir()}
	if err := measure(o); err != nil {
		t.Error(err)
	}
	o.keySize = 3
	if err := measure(o); err == nil {
		t.Error("measure accepted a key size of 3, want an error")
	}
}
