package storage

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openBolt(t *testing.T, dir string) *Storage {
	t.Helper()
	s, err := OpenBolt(dir, slog.New(slog.DiscardHandler))
	must(t, err)
	return s
}

// entries returns n entries of the given size, starting at index from.
func entries(from uint64, n int, term uint64, size int) (all []*raft.Log) {
	for i := range uint64(n) {
		data := bytes.Repeat([]byte{byte(from+i) | 1}, size)
		all = append(all, &raft.Log{Index: from + i, Term: term, Data: data, AppendedAt: time.Unix(1, 0).UTC()})
	}
	return all
}

// logOf returns all entries of a log.
func logOf(t *testing.T, s *Storage) (all []raft.Log) {
	t.Helper()
	first, err := s.Logs.FirstIndex()
	must(t, err)
	last, err := s.Logs.LastIndex()
	must(t, err)
	for i := first; i <= last; i++ {
		var l raft.Log
		must(t, s.Logs.GetLog(i, &l))
		all = append(all, l)
	}
	return all
}

// A bbolt file has the page size of the machine that created it. It must open on any machine, and truncation
// must be detected.
func TestBoltFileOpensWithAnyPageSize(t *testing.T) {
	for _, page := range []int{1 << 10, 4 << 10, 16 << 10, 64 << 10} {
		dir := t.TempDir()
		file := filepath.Join(dir, boltFile)
		made, err := raftboltdb.New(raftboltdb.Options{Path: file, BoltOptions: &bbolt.Options{PageSize: page, NoFreelistSync: true}})
		must(t, err)
		must(t, made.StoreLogs(entries(1, 20, 1, 3000)))
		must(t, made.Close())
		w := openBolt(t, dir)
		if all := logOf(t, w); len(all) != 20 || all[0].Index != 1 {
			t.Errorf("page size %d: got %d entries, want entries 1 to 20", page, len(all))
		}
		must(t, w.Closer.Close())

		b := read(t, file)
		size, pages, err := boltSize(bytes.NewReader(b))
		must(t, err)
		if size != int64(page) {
			t.Fatalf("page size %d was detected as %d", page, size)
		}
		must(t, os.Truncate(file, size*pages-1))
		if s, err := OpenBolt(dir, slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "is damaged") {
			t.Errorf("page size %d: opening a truncated file = %v, want a corruption error", page, err)
			if err == nil {
				must(t, s.Closer.Close())
			}
		}
	}
}

// cachedFile is a file whose last write is only in memory, because the sync after it failed.
type cachedFile struct {
	*bytes.Reader        // the file as seen through the page cache
	disk          []byte // the file as stored on disk
}

func (f cachedFile) WriteAt(b []byte, at int64) (int, error) { return copy(f.disk[at:], b), nil }
func (f cachedFile) Sync() error                             { return nil }

// The fsync of a meta page fails and the node stops. After a restart it reads that page from the page cache,
// and must make it durable before relying on it.
func TestBoltMetaPagesAreRewrittenAfterFailedSync(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, boltFile)
	w := openBolt(t, dir)
	for i := range uint64(5) {
		must(t, w.Logs.StoreLogs(entries(2*i+1, 2, 1, 300)))
		before := read(t, file)
		must(t, w.Logs.StoreLogs(entries(2*i+2, 1, 2, 300))) // replaces the last entry
		after := read(t, file)
		page, _, err := boltSize(bytes.NewReader(after))
		must(t, err)
		f := cachedFile{bytes.NewReader(after), bytes.Clone(after)}
		copy(f.disk, before[:2*page])
		if bytes.Equal(f.disk, after) {
			t.Fatal("no meta page was written")
		}
		must(t, rewriteAndSync(f, boltHead*page))
		if !bytes.Equal(f.disk, after) {
			t.Fatalf("write %d is not on the disk", i)
		}
	}
	want := logOf(t, w)
	must(t, w.Closer.Close())

	old := time.Unix(1, 0)
	must(t, os.Chtimes(file, old, old))
	must(t, prepareBolt(file))
	if info, err := os.Stat(file); err != nil || info.ModTime().Equal(old) {
		t.Errorf("prepareBolt did not rewrite the file (stat error: %v)", err)
	}
	w = openBolt(t, dir)
	if got := logOf(t, w); !reflect.DeepEqual(got, want) {
		t.Errorf("reopened log has %d entries, want the same %d as before", len(got), len(want))
	}
	must(t, w.Closer.Close())
}

func read(t *testing.T, file string) []byte {
	t.Helper()
	b, err := os.ReadFile(file)
	must(t, err)
	return b
}

func TestBoltRejectsAFileWhoseEndIsZeroed(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	s, err := OpenBolt(dir, log)
	must(t, err)
	for i := range uint64(10) {
		must(t, s.Logs.StoreLogs(entries(1+30*i, 30, 1, 100)))
	}
	must(t, s.Close())
	file := filepath.Join(dir, boltFile)
	b, err := os.ReadFile(file)
	must(t, err)
	clear(b[len(bytes.TrimRight(b, "\x00"))/2:])
	must(t, os.WriteFile(file, b, 0o600))
	if _, err := OpenBolt(dir, log); err == nil || !strings.Contains(err.Error(), file+" is damaged") {
		t.Errorf("error = %v, want a damaged file", err)
	}
}
