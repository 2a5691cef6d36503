package simdisk

import (
	"bytes"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"

	"phonond/cluster/internal/group/storage"
)

// boltFile is the file of the bbolt log store. A bbolt transaction cannot be interrupted from outside, but its
// writes are ordered: it grows the file and syncs, writes unreferenced pages and syncs, and finally writes one
// of the two meta pages and syncs. Any crash image can therefore be built from the file before and after the
// transaction.
type boltFile struct {
	dir    string
	before []byte // the file's content before the interrupted write; nil if that write was not to this file
}

func (b *boltFile) path() string { return b.dir }

func (b *boltFile) file() string { return filepath.Join(b.dir, "raft.db") }

func (b *boltFile) fill(bool) {}

func (b *boltFile) fail(error) {}

func (b *boltFile) open() (*storage.Storage, error) {
	return storage.OpenBolt(b.dir, slog.New(slog.DiscardHandler))
}

func (b *boltFile) begin() {
	var err error
	b.before, err = os.ReadFile(b.file())
	must(err)
}

// crash replaces the open file by a crash image.
func (b *boltFile) crash(rng *rand.Rand, when Tear) {
	if b.before == nil {
		return // nothing is lost: all transactions were synced
	}
	after, err := os.ReadFile(b.file())
	must(err)
	image := after
	switch when {
	case Lost:
		image = b.before
	case Torn:
		image = tornBolt(b.before, after, os.Getpagesize(), rng)
	}
	b.before = nil
	must(os.WriteFile(b.file()+".new", image, 0o600))
	must(os.Rename(b.file()+".new", b.file()))
}

// tornBolt returns a file that a power failure during a transaction can leave. before and after are the file
// before and after the transaction; neither is modified.
func tornBolt(before, after []byte, page int, rng *rand.Rand) []byte {
	meta := 2 * page // the offset of the first data page
	var image []byte
	switch rng.IntN(4) {
	case 0: // the power fails before the new file length is synced
		image = bytes.Clone(before)
	case 1: // the power fails before the data pages are synced
		image = make([]byte, max(len(before), len(after)))
		copy(image, before)
		mix(image[meta:], after[meta:], rng)
	case 2: // the power fails after the data pages are synced, before the meta page is written
		image = bytes.Clone(after)
		copy(image[:meta], before)
	default: // the power fails before the meta page is synced
		image = bytes.Clone(after)
		copy(image[:meta], before)
		mix(image[:meta], after[:meta], rng)
	}
	return image
}

// mix copies a random subset of the source's sectors to the same offsets in the destination.
func mix(to, from []byte, rng *rand.Rand) {
	likely := rng.Float64()
	for i := 0; i < len(from); i += sector {
		end := min(i+sector, len(from))
		if rng.Float64() < likely {
			copy(to[i:end], from[i:end])
		}
	}
}
