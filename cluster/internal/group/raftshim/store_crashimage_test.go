package raftshim

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"phonond/cluster/internal/group/storage"

	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"
)

const (
	// testSegment is a segment size that holds only a few writes.
	testSegment = 4096
	// sector is the unit that a disk writes atomically.
	sector = 512
)

// The offsets of the parts that the tests damage: in the pages of bbolt, and in the segments of
// raft-wal.
const (
	boltMeta     = 16
	boltMetaSize = 64
	segmentHead  = 32
	frameHeader  = 8
	frameEntry   = 1
	frameCommit  = 3
)

// reopen opens a storage with small segments. If c is not nil, it intercepts all writes to the segments and the
// segment list.
func reopen(kind, dir string, c *crashRecorder) (*storage.Storage, error) {
	log := slog.New(slog.DiscardHandler)
	if kind == "bolt" {
		return storage.OpenBolt(dir, log)
	}
	conf := storage.WALConfig{Log: log, SegmentBytes: testSegment}
	if c != nil {
		conf.Files, conf.Meta = recordingFiles{walfs.New(), c}, recordingMeta{&metadb.BoltMetaDB{}, c}
	}
	return storage.OpenWALWith(dir, conf)
}

// crashRecorder copies a WAL's directory before, during and after every write. The library writes from two
// goroutines.
type crashRecorder struct {
	t    *testing.T
	dir  string
	out  string // directory in which the crash images are stored
	tear func(n int) [][]int

	mu   sync.Mutex
	name string
	may  []contents
	all  []crashImage
}

// crashImage is a directory as a crash would leave it.
type crashImage struct {
	dir, when string
	may       []contents
}

func (c *crashRecorder) allow(name string, may ...contents) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if name != "" {
		c.name = name
	}
	c.may = may
}

// capture saves a crash image, which change may modify.
func (c *crashRecorder) capture(when string, change func(dir string)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := crashImage{filepath.Join(c.out, fmt.Sprint(len(c.all))), fmt.Sprintf("%s, %s", c.name, when), c.may}
	if err := os.CopyFS(p.dir, os.DirFS(c.dir)); err != nil {
		c.t.Error(err)
		return
	}
	if change != nil {
		change(filepath.Join(p.dir, "wal"))
	}
	c.all = append(c.all, p)
}

type recordingFiles struct {
	types.VFS
	c *crashRecorder
}

func (f recordingFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f.c.capture("before making "+name, nil)
	w, err := f.VFS.Create(dir, name, size)
	f.c.capture("after making "+name, nil)
	f.c.capture("half-way of making "+name, func(dir string) {
		if err := os.Truncate(filepath.Join(dir, name), sector); err != nil {
			f.c.t.Error(err)
		}
	})
	return recordingFile{w, name, f.c}, err
}

func (f recordingFiles) Delete(dir, name string) error {
	f.c.capture("before removing "+name, nil)
	return f.VFS.Delete(dir, name)
}

func (f recordingFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	w, err := f.VFS.OpenWriter(dir, name)
	return recordingFile{w, name, f.c}, err
}

type recordingFile struct {
	types.WritableFile
	name string
	c    *crashRecorder
}

// WriteAt writes to a segment. If a crash comes before the next sync, any sector of the write may
// be lost.
func (f recordingFile) WriteAt(b []byte, at int64) (int, error) {
	for _, part := range f.c.tear(len(b)) {
		f.c.capture(fmt.Sprintf("with bytes %d of %d at %d of %s", part, len(b), at, f.name), func(dir string) {
			w, err := os.OpenFile(filepath.Join(dir, f.name), os.O_WRONLY, 0)
			if err != nil {
				f.c.t.Error(err)
				return
			}
			defer w.Close()
			for i := 0; i < len(part); i += 2 {
				if _, err := w.WriteAt(b[part[i]:part[i+1]], at+int64(part[i])); err != nil {
					f.c.t.Error(err)
				}
			}
		})
	}
	n, err := f.WritableFile.WriteAt(b, at)
	f.c.capture("after writing "+f.name, nil)
	return n, err
}

type recordingMeta struct {
	types.MetaStore
	c *crashRecorder
}

func (m recordingMeta) CommitState(s types.PersistentState) error {
	m.c.capture("before listing segments", nil)
	err := m.MetaStore.CommitState(s)
	m.c.capture("after listing segments", nil)
	return err
}

func (m recordingMeta) SetStable(key, value []byte) error {
	m.c.capture("before setting "+string(key), nil)
	err := m.MetaStore.SetStable(key, value)
	m.c.capture("after setting "+string(key), nil)
	return err
}
