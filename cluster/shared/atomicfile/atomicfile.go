// Package atomicfile replaces small files atomically: after a crash, a power failure or a full disk, the file
// has either its old or its new contents. It also reserves file descriptors, so that the node can open its own
// files after clients have exhausted the limit. Every package that writes to the data directory uses it. It
// never locks files, so each must have a single writer.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// tempSuffix marks a new file until it replaces the old one. The name is fixed, so crashes leave at most one
// temporary file per path.
const tempSuffix = ".tmp"

// Read returns the contents of a file, and deletes any temporary file left by a crash.
func Read(path string) ([]byte, error) {
	if err := os.Remove(path + tempSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return Open(func() ([]byte, error) { return os.ReadFile(path) })
}

// Replace atomically replaces or creates a file with mode 0600. After an error, the file has either its old or
// its new contents, and no temporary file remains.
func Replace(path string, data []byte) error { return ReplaceAs(path, data, 0o600) }

// ReplaceAs is [Replace] with another mode, to which the umask applies.
func ReplaceAs(path string, data []byte, mode os.FileMode) error {
	temp := path + tempSuffix
	err := write(temp, data, mode)
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		os.Remove(temp) // free the space, because the disk may be full
		return err
	}
	return SyncDir(filepath.Dir(path))
}

func write(path string, data []byte, mode os.FileMode) error {
	file, err := Open(func() (*os.File, error) { return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode) })
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// SyncDir makes file creations and renames in dir durable.
func SyncDir(dir string) error {
	return RetryOpen(func() error {
		d, err := os.Open(dir)
		if err != nil {
			return err
		}
		return errors.Join(d.Sync(), d.Close())
	})
}
