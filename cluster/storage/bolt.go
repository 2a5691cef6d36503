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

// fileLock is how long opening a file waits for another process to release its lock.
const fileLock = time.Second

// OpenBolt opens or creates the storage in dir: a bbolt file for the log and votes, and a snapshot directory.
// Errors name the file and the remedy. It returns [ErrOtherStore] for a directory created by [OpenWAL].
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
					// The map freelist stays fast when much of the file is free. It is rebuilt at startup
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
