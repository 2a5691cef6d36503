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

	"phonond/cluster/shared/atomicfile"
)

const (
	walDir      = "wal" // the directory of segments, in a group's directory
	walMetaFile = metadb.FileName
)

// segmentBytes is the size of a new segment, which is preallocated. Small segments save space, because a node
// has one open segment per group and the log is compacted by whole segments. But each new segment costs about
// six fsyncs. This size holds many full entries (proposer.MaxEntryBytes). A segment grows if a single
// entry or a follower's batch requires it.
const segmentBytes = 8 << 20

// OpenWAL opens or creates the storage in dir: a directory of log segments, a bbolt file that lists them and
// holds the votes, and a snapshot directory. Errors name the file and the remedy. It returns [ErrOtherStore]
// for a directory created by [OpenBolt].
func OpenWAL(dir string, log *slog.Logger) (*Storage, error) {
	return OpenWALWith(dir, WALConfig{Log: log})
}

// OpenWALWith is like [OpenWAL] but takes a configuration, for example with a simulated file system. It sets
// c.Dir itself.
func OpenWALWith(dir string, c WALConfig) (*Storage, error) {
	return openStorage(KindWAL, dir, c.Log, func() (logStore, error) {
		c.Dir = filepath.Join(dir, walDir)
		if err := atomicfile.MkdirAll(c.Dir, 0o700); err != nil {
			return nil, err
		}
		if err := prepareMeta(voteFile(KindWAL, dir)); err != nil {
			return nil, err
		}
		return NewWAL(c)
	})
}

// prepareMeta checks the segment list before it is opened. The library would block forever if another process
// has locked it, crash if it is truncated, and reinitialize it if it is empty.
func prepareMeta(file string) error {
	info, err := os.Stat(file)
	if err == nil && info.Size() == 0 {
		// Not a crash artifact: the library renames the file into place only once it is complete.
		return Damaged(file, errors.New("file is empty"))
	}
	return prepareBolt(file)
}

// WALConfig is the configuration of a [WAL].
type WALConfig struct {
	Dir string // directory of the log, which must exist
	Log *slog.Logger

	// Files stores the segments, and Meta their list. They default to the file system and a bbolt file in Dir.
	// Files.Create must allocate the full requested size. A log with other Files has no [mark].
	Files types.VFS
	Meta  types.MetaStore
	// SegmentBytes is the length of a segment. Default 8 MiB.
	SegmentBytes int
}

// WAL is a raft-wal log store. Its files are checked and repaired before they are opened, because the library
// cannot recover from every crash: see [walRepair].
//
// The log accepts only consecutive indexes. The library announces that through IsMonotonic, which package
// raftshim hides from raft: raft would clear the log after a snapshot but keep the old last index in memory.
// Package raftshim clears the log itself.
type WAL struct {
	*wal.WAL
	repair *walRepair
}

// NewWAL opens or creates a log store.
func NewWAL(c WALConfig) (_ *WAL, err error) {
	var synced *mark
	if c.Files == nil {
		c.Files = fs.New()
		if synced, err = openMark(filepath.Join(c.Dir, markFile)); err != nil {
			return nil, err
		}
	}
	if c.Meta == nil {
		c.Meta = &metadb.BoltMetaDB{}
	}
	if c.SegmentBytes == 0 {
		c.SegmentBytes = segmentBytes
	}

	k := &walRepair{VFS: c.Files, MetaStore: c.Meta, segmentBytes: uint32(c.SegmentBytes), mark: synced}
	w, err := wal.Open(c.Dir, wal.WithMetaStore(k), wal.WithSegmentFiler(segment.NewFiler(c.Dir, k)),
		wal.WithSegmentSize(c.SegmentBytes), wal.WithLogger(NewLogger(context.Background(), c.Log)))
	if err != nil {
		err = errors.Join(err, c.Meta.Close())
		synced.close()
		if errors.Is(err, errLostEnd) {
			return nil, synced.lostEndError(c.Dir, err)
		}
		for _, cause := range []error{wal.ErrCorrupt, os.ErrNotExist, io.EOF} {
			if errors.Is(err, cause) {
				return nil, Damaged(c.Dir, err)
			}
		}
		return nil, fmt.Errorf("%s: %w", c.Dir, err)
	}
	return &WAL{WAL: w, repair: k}, nil
}

// StoreLogs appends entries. The library rotates segments in the background and only logs a failure to do so;
// StoreLogs returns that error.
func (s *WAL) StoreLogs(ls []*raft.Log) error {
	err := s.WAL.StoreLogs(ls)
	if cause := s.repair.first(); errors.Is(err, wal.ErrSealed) && cause != nil {
		return fmt.Errorf("create next segment: %w", cause)
	}
	return err
}

// Close closes the log.
func (s *WAL) Close() error {
	defer s.repair.mark.close()
	return s.WAL.Close()
}

// StoreLog adds an entry.
func (s *WAL) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// failure records the first error of a background operation, which has no caller to return it to.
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
