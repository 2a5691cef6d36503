package storage

import (
	"log/slog"
	"path/filepath"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"phonond/cluster/storage/atomicfile"
)

// boltFile is the file with the log and the votes.
const boltFile = "raft.db"

// fileLock is how long opening a file waits while another process has it locked.
const fileLock = time.Second

// OpenBolt opens or creates the storage in dir: a bbolt file with the log and the votes, and a
// directory of snapshots. An error names the file and what to do. It is [ErrOtherStore] for a
// directory that [OpenWAL] made.
func OpenBolt(dir string, log *slog.Logger) (*Storage, error) {
	return openStorage(KindBolt, dir, log, func() (logStore, error) {
		file := filepath.Join(dir, boltFile)
		if err := prepareBolt(file); err != nil {
			return nil, err
		}
		store, err := atomicfile.Open(func() (*raftboltdb.BoltStore, error) {
			return raftboltdb.New(raftboltdb.Options{
				Path: file,
				BoltOptions: &bbolt.Options{
					// The map stays fast when much of the file is free. It is rebuilt at the start
					// instead of being written with every entry.
					FreelistType: bbolt.FreelistMapType, NoFreelistSync: true,
					Timeout: fileLock,
				},
			})
		})
		if err != nil {
			return nil, boltError(file, err)
		}
		return store, nil
	})
}
