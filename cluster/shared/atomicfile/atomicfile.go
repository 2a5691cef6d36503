// Package atomicfile replaces files atomically: after a crash, a power failure or a full disk, the file
// has either its old or its new contents. It also reserves file descriptors, so that the node can open its own
// files after clients have exhausted the limit. No other package of the product renames a file. It
// never locks files, so each must have a single writer.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
)

// tempSuffix marks a new file until it replaces the old one. The name is fixed, so crashes leave at most one
// temporary file per path.
const tempSuffix = ".tmp"

// Read returns the contents of a file. It may run while the file is being replaced.
func Read(path string) ([]byte, error) {
	return Open(func() ([]byte, error) { return os.ReadFile(path) })
}

// RemoveLeftovers deletes the temporary files that a crash has left of the files in dir whose names end in ext. None of
// them may have a writer meanwhile.
func RemoveLeftovers(dir, ext string) error {
	entries, err := Open(func() ([]os.DirEntry, error) { return os.ReadDir(dir) })
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), ext+tempSuffix) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, entry.Name())))
		}
	}
	return err
}

// Replace atomically replaces or creates a file with mode 0600. After an error, the file has either its old or
// its new contents, and no temporary file remains.
func Replace(path string, data []byte) error { return ReplaceAs(path, data, 0o600) }

// ReplaceAs is [Replace] with another mode, to which the umask applies.
func ReplaceAs(path string, data []byte, mode os.FileMode) error {
	file, err := Open(func() (*os.File, error) {
		return os.OpenFile(path+tempSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	})
	if err != nil {
		return err
	}
	return Commit(file, func() (string, error) {
		_, err := file.Write(data)
		return path, err
	})
}

// Commit calls fill, which writes the temporary file and returns its final path, and moves the file there durably. It
// closes the file, and after an error removes it, because the disk may be full.
func Commit(temp *os.File, fill func() (path string, err error)) error {
	path, err := fill()
	if err == nil {
		err = temp.Sync()
	}
	if err = errors.Join(err, temp.Close()); err == nil {
		err = Rename(temp.Name(), path)
	}
	if err != nil {
		os.Remove(temp.Name())
	}
	return err
}

// Rename durably moves a file or directory whose contents are already synced.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return syncParent(to)
}

// MkdirAll is like [os.MkdirAll], but the directories that it creates survive a power failure.
func MkdirAll(dir string, mode os.FileMode) error {
	var missing []string
	for d := filepath.Clean(dir); d != filepath.Dir(d); d = filepath.Dir(d) {
		if _, err := os.Stat(d); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		missing = append(missing, d)
	}
	if err := os.MkdirAll(dir, mode); err != nil {
		return err
	}
	for _, d := range missing {
		if err := syncParent(d); err != nil {
			return err
		}
	}
	return nil
}

// syncParent syncs the directory of path, unless that is impossible: on Windows, on some network file systems, or
// without permission to read it. Backups may go there. A log store may not, so it calls SyncDir.
func syncParent(path string) error {
	err := SyncDir(filepath.Dir(path))
	if runtime.GOOS == "windows" || errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) ||
		errors.Is(err, syscall.EINVAL) {
		return nil
	}
	return err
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
