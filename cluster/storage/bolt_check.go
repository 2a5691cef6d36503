package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"

	"go.etcd.io/bbolt"

	"phonond/cluster/storage/atomicfile"
)

// A bbolt file begins with two meta pages, which are written in turn, in the machine's byte order.
// These constants describe the fields that say how long the file should be. (go.etcd.io/bbolt,
// internal/common/meta.go)
const (
	boltMeta     = 16         // offset of the meta data in its page
	boltMetaSize = 64         // length of the meta data
	boltMagic    = 0xED0CDAED // the first four bytes of the meta data
	boltPageSize = 8          // offset of the page size, which is that of the machine that made the file
	boltPages    = 40         // offset of the number of pages
	boltTxID     = 48         // offset of the number of transactions
	boltSum      = 56         // offset of the checksum, FNV-1a of the bytes before it

	minBoltPage = 1 << 10 // bytes
	maxBoltPage = 1 << 24
	// boltHead is the number of pages of a new file: two meta pages, the list of free pages, and an
	// empty leaf.
	boltHead = 4
)

// prepareBolt prepares a bbolt file for being opened. It returns an error if the file is shorter
// than its meta data say. bbolt does not check that; it would panic later on a goroutine of its
// own, or read beyond the end and be killed. A missing or empty file is left to bbolt.
func prepareBolt(path string) error {
	return atomicfile.RetryOpen(func() error { return prepareOnce(path) })
}

func prepareOnce(path string) error {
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
		return Damaged(path, fmt.Errorf("it is %d bytes long, and should have at least %d", info.Size(), want))
	}
	lock, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: fileLock})
	if err != nil {
		return boltError(path, err)
	}
	return errors.Join(rewriteAndSync(f, boltHead*page), lock.Close())
}

// boltSize returns the page size and the number of pages of a bbolt file. Both are 0 if neither
// meta page is valid; bbolt reports that when it opens the file.
func boltSize(f io.ReaderAt) (page, pages int64, err error) {
	newest := uint64(0)
	for at := int64(0); at <= maxBoltPage; at = max(2*at, minBoltPage) {
		b := make([]byte, boltMetaSize)
		if _, err := f.ReadAt(b, at+boltMeta); err != nil && err != io.EOF {
			return 0, 0, err
		}
		sum := fnv.New64a()
		sum.Write(b[:boltSum])
		if binary.NativeEndian.Uint32(b) != boltMagic || binary.NativeEndian.Uint64(b[boltSum:]) != sum.Sum64() {
			continue // bbolt uses the other meta page
		}
		size, tx := int64(binary.NativeEndian.Uint32(b[boltPageSize:])), binary.NativeEndian.Uint64(b[boltTxID:])
		if (at == 0 || at == size) && tx >= newest {
			newest, page, pages = tx, size, int64(binary.NativeEndian.Uint64(b[boltPages:]))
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

// rewriteAndSync writes the first n bytes of a file again, unchanged, and syncs them.
//
// After a failed sync Linux regards the written pages as clean. It returns them when the file is
// read, and never writes them to the disk, so the next sync succeeds without them. A node that
// stopped because of a failed sync finds its last write when it starts again. Without this function
// it would confirm entries and votes that the next power failure removes. Both log stores sync the
// data of a write before its last part, so only that last part can be missing.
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
