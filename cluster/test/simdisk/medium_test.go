package simdisk

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// A meta page is never durable before the pages that it refers to.
func TestSimulatedCrashNeverPersistsBoltMetaPageBeforeData(t *testing.T) {
	const page = 4096
	rng := rand.New(rand.NewPCG(1, 0))
	seen := map[string]int{}
	for range 3000 {
		before := bytes.Repeat([]byte{1}, page*(4+rng.IntN(3)))
		after := bytes.Repeat([]byte{1}, max(len(before), page*(4+rng.IntN(4))))
		var changed []int // the sectors that the transaction changes
		for i := 2 * page / sector; i < len(after)/sector; i++ {
			if i*sector >= len(before) || rng.IntN(2) == 0 {
				changed = append(changed, i)
				fill(after, i, 2)
			}
		}
		meta := rng.IntN(2) * page / sector
		fill(after, meta, 2)
		image := tornBolt(before, after, page, rng)
		if len(image) != len(before) && len(image) != len(after) {
			t.Fatalf("image has %d bytes, want %d or %d", len(image), len(before), len(after))
		}
		there := 0
		for i := range len(image) / sector {
			got := image[i*sector : (i+1)*sector]
			old := make([]byte, sector)
			if i*sector < len(before) {
				old = before[i*sector : (i+1)*sector]
			}
			if isNew := bytes.Equal(got, after[i*sector:(i+1)*sector]); isNew && slices.Contains(changed, i) {
				there++
			} else if !isNew && !bytes.Equal(got, old) {
				t.Fatalf("sector %d is neither old nor new", i)
			}
		}
		switch isNew := image[meta*sector] == 2; {
		case isNew && (there < len(changed) || len(image) < len(after)):
			t.Fatalf("the meta page is new, but only %d of %d data sectors are", there, len(changed))
		case isNew:
			seen["done"]++
		case there == len(changed):
			seen["pages"]++
		case there > 0:
			seen["some"]++
		case len(image) > len(before):
			seen["length"]++
		default:
			seen["nothing"]++
		}
	}
	if len(seen) < 5 {
		t.Errorf("got crash stages %v, want all 5", seen)
	}
}

func fill(b []byte, i int, with byte) {
	copy(b[i*sector:(i+1)*sector], bytes.Repeat([]byte{with}, sector))
}

// Synced sectors survive, and others have their old or new content. A file's directory entry survives once the
// file was synced.
func TestOnlyUnsyncedDataIsLostInCrash(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	type sectors map[int]byte
	lost, kept, nameless := 0, 0, 0
	for range 300 {
		fs := newFiles()
		now, disk := map[string]sectors{}, map[string]sectors{} // disk has only the files whose directory entries are durable
		for range 40 {
			name := fmt.Sprint(rng.IntN(3))
			f, err := fs.OpenWriter("", name)
			if err != nil {
				if f, err = fs.Create("", name, 2*sector); err != nil {
					t.Fatal(err)
				}
				now[name] = sectors{}
			}
			switch n := rng.IntN(20); {
			case n < 12:
				i, v := rng.IntN(6), byte(1+rng.IntN(255))
				if _, err := f.WriteAt(bytes.Repeat([]byte{v}, sector), int64(i*sector)); err != nil {
					t.Fatal(err)
				}
				now[name][i] = v
			case n < 19:
				if err := f.Sync(); err != nil {
					t.Fatal(err)
				}
				disk[name] = maps.Clone(now[name])
			default: // a delete syncs the directory, and with it the other files' entries
				if err := fs.Delete("", name); err != nil {
					t.Fatal(err)
				}
				delete(now, name)
				delete(disk, name)
				for other := range now {
					if disk[other] == nil {
						disk[other] = sectors{}
					}
				}
			}
		}
		states := fs.end()
		left := states[len(states)-1].afterCrash(rng)
		if _, err := fs.ListDir(""); err != ErrGone {
			t.Fatalf("ListDir on the crashed file system = %v, want ErrGone", err)
		}
		names, err := left.ListDir("")
		if err != nil {
			t.Fatal(err)
		}
		for name := range disk {
			if !slices.Contains(names, name) {
				t.Fatalf("synced file %s did not survive", name)
			}
		}
		for name := range now {
			if !slices.Contains(names, name) {
				nameless++
			}
		}
		for _, name := range names {
			if now[name] == nil {
				t.Fatalf("deleted file %s reappeared", name)
			}
			f, err := left.OpenReader("", name)
			if err != nil {
				t.Fatal(err)
			}
			b, err := io.ReadAll(io.NewSectionReader(f, 0, 6*sector))
			if err != nil {
				t.Fatal(err)
			}
			b = append(b, make([]byte, 6*sector-len(b))...)
			for i := range 6 {
				got, old, last := b[i*sector], disk[name][i], now[name][i]
				if !bytes.Equal(b[i*sector:(i+1)*sector], bytes.Repeat([]byte{got}, sector)) || got != old && got != last {
					t.Fatalf("%s, sector %d: got %d, want %d or %d", name, i, got, old, last)
				}
				if old != last && got == old {
					lost++
				} else if old != last {
					kept++
				}
			}
		}
	}
	if lost == 0 || kept == 0 || nameless == 0 {
		t.Errorf("unsynced data: %d sectors lost, %d kept, %d files lost; want some of each", lost, kept, nameless)
	}
}
