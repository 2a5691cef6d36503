package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"phonond/cluster/shared/atomicfile"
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
					FreelistType:   bbolt.FreelistMapType,
					NoFreelistSync: true,
					Timeout:        fileLock,
				},
			})
		})
		if err != nil {
			return nil, boltError(file, err)
		}
		return store, nil
	})
}

// A bbolt file starts with two meta pages, which are written alternately in native byte order. These constants
// locate the fields that determine the file's expected size (go.etcd.io/bbolt, internal/common/meta.go).
const (
	boltMeta     = 16         // offset of the meta data in its page
	boltMetaSize = 64         // length of the meta data
	boltMagic    = 0xED0CDAED // the first four bytes of the meta data
	boltPageSize = 8          // offset of the page size, which depends on the machine that created the file
	boltPages    = 40         // offset of the number of pages
	boltTxID     = 48         // offset of the transaction ID
	boltSum      = 56         // offset of the checksum, FNV-1a of the bytes before it

	minBoltPage = 1 << 10 // smallest page size to look for, in bytes
	maxBoltPage = 1 << 24
	// boltHead is the number of pages of a new file: two meta pages, the list of free pages, and an
	// empty leaf.
	boltHead = 4
)

// prepareBolt checks a bbolt file before it is opened, and rewrites its first pages (see [rewriteAndSync]). It
// returns an error if the file is shorter than its metadata says. bbolt does not check that, and would later
// panic on a background goroutine or fault reading past the end. A missing or empty file is left to bbolt.
func prepareBolt(path string) error {
	return atomicfile.RetryOpen(func() error { return prepareOnce(path) })
}

func prepareOnce(path string) (err error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	page, pages, err := boltSize(f)
	if err != nil {
		return err
	}
	if want := pages * page; info.Size() < want {
		return Damaged(path, fmt.Errorf("file has %d bytes, want at least %d", info.Size(), want))
	}

	// The database's file lock keeps the pages from being rewritten while another process writes to them.
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: fileLock})
	if err != nil {
		return boltError(path, err)
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := db.View(visitPages); err != nil {
		return boltError(path, err)
	}
	return rewriteAndSync(f, boltHead*page)
}

// visitPages makes bbolt check the header of each page in use. It panics on a damaged one, which [openStorage] reports.
// Opening the file for writing would find the same page on a goroutine of bbolt's, and crash the process.
func visitPages(tx *bbolt.Tx) error {
	return tx.ForEach(func(_ []byte, b *bbolt.Bucket) error {
		return b.ForEach(func(_, _ []byte) error { return nil })
	})
}

// boltSize returns the page size and the number of pages of a bbolt file. Both are 0 if neither
// meta page is valid; bbolt reports that when it opens the file.
func boltSize(f io.ReaderAt) (page, pages int64, err error) {
	// The second meta page starts one page into the file, but the page size is itself stored in the meta pages, and the
	// first may be damaged. So try offset 0 and every power of two. The valid page with the later transaction wins.
	newest := uint64(0)
	for at := int64(0); at <= maxBoltPage; at = max(2*at, minBoltPage) {
		b := make([]byte, boltMetaSize)
		if _, err := f.ReadAt(b, at+boltMeta); err != nil && err != io.EOF {
			return 0, 0, err
		}
		sum := fnv.New64a()
		sum.Write(b[:boltSum])
		if binary.NativeEndian.Uint32(b) != boltMagic || binary.NativeEndian.Uint64(b[boltSum:]) != sum.Sum64() {
			continue // this meta page is invalid, so bbolt uses the other one
		}

		size := int64(binary.NativeEndian.Uint32(b[boltPageSize:]))
		tx := binary.NativeEndian.Uint64(b[boltTxID:])
		if (at == 0 || at == size) && tx >= newest {
			newest = tx
			page = size
			pages = int64(binary.NativeEndian.Uint64(b[boltPages:]))
		}
	}
	return page, pages, nil
}

// blockFile is a file that can be read and written at any offset.
type blockFile interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
}

// rewriteAndSync rewrites the first n bytes of a file unchanged, and syncs them.
//
// After a failed fsync, Linux marks the dirty pages clean. Reads still return them, but they never reach the
// disk, and the next fsync succeeds without them. A node that stopped on a failed fsync thus sees its last
// write after a restart, and would acknowledge entries and votes that the next power failure erases. Both log
// stores sync a write's data before its final part, so only that part can be missing.
func rewriteAndSync(f blockFile, n int64) error {
	b := make([]byte, n)
	read, err := f.ReadAt(b, 0)
	if err != nil && err != io.EOF {
		return err
	}
	if _, err := f.WriteAt(b[:read], 0); err != nil {
		return err
	}
	return f.Sync()
}
