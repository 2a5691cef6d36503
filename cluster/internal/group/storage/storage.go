package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"phonond/cluster/shared/atomicfile"

	"github.com/hashicorp/raft"
	bolterrors "go.etcd.io/bbolt/errors"
)

// Storage holds one replica's log, votes and snapshots. It is never shared.
type Storage struct {
	Path      string // the directory, for log lines and errors
	Logs      raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	Closer    io.Closer // closes the log store; may be nil
}

// Close closes the log store.
func (s *Storage) Close() error {
	if s.Closer == nil {
		return nil
	}
	return s.Closer.Close()
}

// The raft library's names for the snapshot directory and for the suffix of a snapshot being written.
const (
	SnapshotDir = "snapshots"
	TempSuffix  = ".tmp"
)

// keptSnapshots is how many snapshots are kept on disk: one more than needed, in case the newest is unreadable.
const keptSnapshots = 2

// The kinds of log store, as the setting log_store names them.
const (
	KindBolt = "bolt"
	KindWAL  = "wal"
)

func voteFile(kind, dir string) string {
	if kind == KindWAL {
		return filepath.Join(dir, walDir, walMetaFile)
	}
	return filepath.Join(dir, boltFile)
}

// ErrOtherStore is returned when a directory holds a different kind of log store than the one requested.
// Starting a second, empty log would lose the node's votes and acknowledged entries.
var ErrOtherStore = errors.New("a different kind of log store")

// HasLog reports whether dir holds a log of either kind, even a truncated or corrupt one. A node without its
// log has lost its votes.
func HasLog(dir string) bool { return KindOf(dir) != "" }

// KindOf returns the kind of the log in dir, "" if there is none.
func KindOf(dir string) string {
	for _, kind := range []string{KindBolt, KindWAL} {
		if hasLog(kind, dir) {
			return kind
		}
	}
	return ""
}

func hasLog(kind, dir string) bool {
	info, err := os.Stat(voteFile(kind, dir))
	return err == nil && info.Size() > 0
}

// logStore is the interface that both libraries implement.
type logStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// CheckKind returns an error if dir has a different kind of log store.
func CheckKind(kind, dir string) error {
	for _, other := range []string{KindBolt, KindWAL} {
		if other != kind && hasLog(other, dir) {
			return fmt.Errorf("%s holds %w: log_store is %s, but the directory was created with %s and cannot be converted; set log_store: auto",
				dir, ErrOtherStore, kind, other)
		}
	}
	return nil
}

// openStorage opens the storage in dir, using open for the log store. Snapshots are the same for both kinds.
func openStorage(kind, dir string, log *slog.Logger, open func() (logStore, error)) (_ *Storage, err error) {
	if err := CheckKind(kind, dir); err != nil {
		return nil, err
	}
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	snapshots, err := OpenSnapshots(dir, log)
	if err != nil {
		return nil, err
	}

	defer func() {
		if p := recover(); p != nil { // bbolt panics on some damaged pages
			err = Damaged(voteFile(kind, dir), fmt.Errorf("%v", p))
		}
	}()
	store, err := open()
	if err != nil {
		return nil, err
	}

	// Sync the directories too. Otherwise a power failure could lose new files, or a snapshot that was renamed
	// just before the node stopped.
	for _, d := range []string{filepath.Join(dir, SnapshotDir), dir, filepath.Dir(dir)} {
		if err := atomicfile.SyncDir(d); err != nil {
			return nil, errors.Join(err, store.Close())
		}
	}
	return &Storage{Path: dir, Logs: store, Stable: store, Snapshots: snapshots, Closer: store}, nil
}

// DamageAdvice tells an operator what to do about corrupt files. The whole data directory must be replaced:
// with partial or stale data, the node would forget its votes.
const DamageAdvice = "the groups continue on their other replicas; start the node with an empty data_dir, and keep the old one until phononctl status reports a healthy cluster; see \"A node exits\" in docs/operate/troubleshoot.md"

// Preallocate allocates disk space for the full length of the vote file in dir.
func Preallocate(dir string) error {
	return errors.Join(fillHoles(voteFile(KindBolt, dir)), fillHoles(voteFile(KindWAL, dir)))
}

// Damaged returns the error for a damaged file.
func Damaged(file string, err error) error {
	return fmt.Errorf("%s is damaged (%w): %s", file, err, DamageAdvice)
}

// boltError translates an error from bbolt into one for operators.
func boltError(file string, err error) error {
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return fmt.Errorf("%s is in use by another process: is this node already running?", file)
	case errors.Is(err, bolterrors.ErrInvalid),
		errors.Is(err, bolterrors.ErrChecksum),
		errors.Is(err, bolterrors.ErrVersionMismatch):
		return Damaged(file, err)
	}
	return fmt.Errorf("%s: %w", file, err)
}

// OpenSnapshots opens the snapshots in a group's directory, and removes those that a crash left
// unfinished.
func OpenSnapshots(dir string, log *slog.Logger) (*raft.FileSnapshotStore, error) {
	if err := removeTempSnapshots(filepath.Join(dir, SnapshotDir)); err != nil {
		return nil, err
	}
	s, err := raft.NewFileSnapshotStoreWithLogger(dir, keptSnapshots, NewLogger(context.Background(), log))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return s, nil
}

// removeTempSnapshots removes unfinished snapshots.
func removeTempSnapshots(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), TempSuffix) {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}
