package storage

import (
	"errors"
	"os"
	"syscall"
)

// StatDisk returns the bytes available to an unprivileged process on dir's file system, and that file system's
// size.
func StatDisk(dir string) (free, total uint64, err error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	unit := uint64(s.Frsize)
	return s.Bavail * unit, s.Blocks * unit, nil
}

// allocate allocates n bytes of disk blocks for f.
func allocate(f *os.File, n int64) error {
	err := syscall.Fallocate(int(f.Fd()), 0, 0, n)
	if errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, syscall.ENOSYS) {
		return fill(f, n)
	}
	return err
}
