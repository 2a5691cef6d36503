// Package atomicfile replaces small files as a whole. After a crash, a loss of power or an error on a full
// disk, there is either the old file or the new one.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// tempSuffix is the suffix of a new file until it replaces the old one. Each file has only one such
// name, so crashes leave at most one unfinished file.
const tempSuffix = ".tmp"

// Read returns the content of a file. It deletes the unfinished file that a crash may have left.
func Read(path string) ([]byte, error) {
	if err := os.Remove(path + tempSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return Open(func() ([]byte, error) { return os.ReadFile(path) })
}

// Replace replaces a file, or creates it. Only its owner may read it. After an error the file is the
// old or the new one, and no other file is left.
func Replace(path string, data []byte) error {
	temp := path + tempSuffix
	err := write(temp, data)
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		os.Remove(temp) // free the space, because the disk may be full
		return err
	}
	return SyncDir(filepath.Dir(path))
}

func write(path string, data []byte) error {
	file, err := Open(func() (*os.File, error) { return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) })
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// SyncDir makes new and renamed files of a directory survive a loss of power.
func SyncDir(dir string) error {
	return RetryOpen(func() error {
		d, err := os.Open(dir)
		if err != nil {
			return err
		}
		return errors.Join(d.Sync(), d.Close())
	})
}
