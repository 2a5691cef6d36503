package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

const (
	walDir      = "wal" // the directory of segments, in a group's directory
	walMetaFile = metadb.FileName
)

// segmentBytes is the length of a new segment, which is allocated at once. A node has an unfinished
// segment for each of its groups, and old entries are deleted in whole segments, so segments should
// be small. On the other hand each new segment costs about six syncs. An entry of many small
// requests (maxEntryBytes in package group) fits many times. A segment is longer if a single larger
// entry, or one batch on a follower, needs that.
const segmentBytes = 8 << 20

// OpenWAL opens or creates the storage in dir: a directory of log segments, with a bbolt file that
// lists them and holds the votes, and a directory of snapshots. An error names the file and what to
// do. It is [ErrOtherStore] for a directory that [OpenBolt] made.
func OpenWAL(dir string, log *slog.Logger) (*Storage, error) {
	return OpenWALWith(dir, WALConfig{Log: log})
}

// OpenWALWith is [OpenWAL] with a configuration, for example for other files or a shorter segment. It
// sets c.Dir itself.
func OpenWALWith(dir string, c WALConfig) (*Storage, error) {
	return openStorage(KindWAL, dir, c.Log, func() (logStore, error) {
		c.Dir = filepath.Join(dir, walDir)
		if err := os.MkdirAll(c.Dir, 0o700); err != nil {
			return nil, err
		}
		if err := prepareMeta(voteFile(KindWAL, dir)); err != nil {
			return nil, err
		}
		return NewWAL(c)
	})
}

// prepareMeta prepares the file that lists the segments for being opened. The library would wait
// for ever if another process has locked it, crash if it is too short, and initialize an empty one.
func prepareMeta(file string) error {
	info, err := os.Stat(file)
	if err == nil && info.Size() == 0 {
		return Damaged(file, errors.New("it is empty")) // the file is renamed to this name when it is complete, so an empty one is damaged
	}
	return prepareBolt(file)
}

// WALConfig is the configuration of a [WAL].
type WALConfig struct {
	Dir string // an existing directory
	Log *slog.Logger

	// Files and Meta store the segments and their list. Default: the file system, and a bbolt file
	// in Dir. Files.Create has to allocate the full size that is requested.
	Files types.VFS
	Meta  types.MetaStore
	// SegmentBytes is the length of a segment. Default 8 MiB.
	SegmentBytes int
}

// WAL is a log store of raft-wal. Before the library opens its files, they are checked and
// repaired, because it cannot recover from every crash by itself: see walrepair.go.
//
// The log accepts only consecutive indexes. The library announces that by its method IsMonotonic,
// which package group hides from raft: raft would empty the log after a snapshot, but keep the old
// last index in memory. Package group empties the log itself.
type WAL struct {
	*wal.WAL
	repair *walRepair
}

// NewWAL opens or creates a log store.
func NewWAL(c WALConfig) (_ *WAL, err error) {
	if c.Files == nil {
		c.Files = fs.New()
	}
	if c.Meta == nil {
		c.Meta = &metadb.BoltMetaDB{}
	}
	if c.SegmentBytes == 0 {
		c.SegmentBytes = segmentBytes
	}
	k := &walRepair{VFS: c.Files, MetaStore: c.Meta, segmentBytes: uint32(c.SegmentBytes)}
	w, err := wal.Open(c.Dir, wal.WithMetaStore(k), wal.WithSegmentFiler(segment.NewFiler(c.Dir, k)),
		wal.WithSegmentSize(c.SegmentBytes), wal.WithLogger(NewLogger(context.Background(), c.Log)))
	if err != nil {
		err = errors.Join(err, c.Meta.Close())
		for _, cause := range []error{wal.ErrCorrupt, os.ErrNotExist, io.EOF} {
			if errors.Is(err, cause) {
				return nil, Damaged(c.Dir, err)
			}
		}
		return nil, fmt.Errorf("%s: %w", c.Dir, err)
	}
	return &WAL{w, k}, nil
}

// StoreLogs adds entries. The library begins the next segment on another goroutine, and only logs
// why that failed; StoreLogs returns the reason.
func (s *WAL) StoreLogs(ls []*raft.Log) error {
	err := s.WAL.StoreLogs(ls)
	if cause := s.repair.first(); errors.Is(err, wal.ErrSealed) && cause != nil {
		return fmt.Errorf("no next segment: %w", cause)
	}
	return err
}

// StoreLog adds an entry.
func (s *WAL) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// failure keeps the first error of background operations, whose results are not returned to a
// caller.
type failure struct {
	mu  sync.Mutex
	err error
}

func (f *failure) note(err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		f.err = err
	}
	return err
}

func (f *failure) first() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}
