package storage

import (
	"errors"
	"os"
	"syscall"

	"phonond/cluster/shared/atomicfile"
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

// fillHoles allocates disk blocks for the full length of a sparse file. bbolt grows its files ahead of use
// without allocating the new part, so on a full disk the node could not even store a vote.
func fillHoles(path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil // nothing to do: the file belongs to the kind of log store that is not in use
	}
	if err != nil {
		return err
	}
	// Blocks counts the allocated space in units of 512 bytes, whatever the file system's block size.
	if s, ok := info.Sys().(*syscall.Stat_t); !ok || s.Blocks*512 >= info.Size() {
		return nil
	}
	f, err := atomicfile.Open(func() (*os.File, error) { return os.OpenFile(path, os.O_RDWR, 0) })
	if err != nil {
		return err
	}
	defer f.Close()
	err = syscall.Fallocate(int(f.Fd()), 0, 0, info.Size())
	if errors.Is(err, syscall.EOPNOTSUPP) || errors.Is(err, syscall.ENOSYS) {
		return nil // the file system does not support preallocation
	}
	return err
}
