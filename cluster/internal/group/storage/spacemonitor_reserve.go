package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"phonond/cluster/status"
)

// reserveFile occupies space that the node releases when the disk fills up, so that it can continue even if
// another process has taken the last byte.
const reserveFile = "reserve"

// maintainReserve deletes the reserve file when the disk is full, and recreates it once there is ample space.
// It must not be called concurrently.
func (d *SpaceMonitor) maintainReserve() {
	if !d.Enabled() || d.reserve == 0 {
		return
	}
	_, total, err := d.stat()
	if err != nil {
		return // refresh has logged the error
	}
	m := d.watermarks(total)
	now := *d.now.Load()
	path := filepath.Join(d.dir, reserveFile)
	_, err = os.Stat(path)
	switch held := err == nil; {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		d.log.Warn("failed to stat the disk reserve file", "error", err)
	case held && now.Level == status.SpaceFull:
		if err := os.Remove(path); err != nil {
			d.log.Error("failed to delete the disk reserve file", "error", err)
			return
		}
		d.refresh()
		d.log.Warn("the disk is full: deleted the reserve file to free space", "file", path, "free", d.now.Load().Free)
	case !held && now.Level == status.SpaceOK && now.Free >= m.recovered+m.reserve:
		if err := createReserve(path, int64(m.reserve)); err != nil {
			d.log.Warn("failed to create the disk reserve file", "error", err)
			return
		}
		d.refresh()
	}
}

// createReserve creates a file with n bytes of allocated blocks.
func createReserve(path string, n int64) (err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	err = errors.Join(allocate(f, n), f.Sync(), f.Close())
	if err != nil {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

// fill writes n bytes, for file systems that cannot allocate blocks without writing.
func fill(f *os.File, n int64) error {
	block := make([]byte, 1<<20)
	for n > 0 {
		wrote, err := f.Write(block[:min(n, int64(len(block)))])
		if err != nil {
			return err
		}
		n -= int64(wrote)
	}
	return nil
}
