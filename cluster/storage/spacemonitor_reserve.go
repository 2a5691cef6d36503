package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// reserveFile takes up space that the node frees when the disk is full, so that it can go on although
// another program has used the last byte.
const reserveFile = "reserve"

// keepReserve deletes the reserve when the disk is full, and makes it again when there is plenty of
// room. Only one goroutine at a time may call it.
func (d *SpaceMonitor) keepReserve() {
	if !d.Enabled() || d.reserve == 0 {
		return
	}
	_, total, err := d.stat()
	if err != nil {
		return // look has logged it
	}
	m, now, path := d.marks(total), *d.now.Load(), filepath.Join(d.dir, reserveFile)
	_, err = os.Stat(path)
	switch held := err == nil; {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		d.log.Warn("cannot check the file that reserves disk space", "error", err)
	case held && now.Level == SpaceFull:
		if err := os.Remove(path); err != nil {
			d.log.Error("cannot delete the file that reserves disk space", "error", err)
			return
		}
		d.look()
		d.log.Warn("deleted the file that reserves disk space, because the disk is full", "file", path, "free", d.now.Load().Free)
	case !held && now.Level == SpaceOK && now.Free >= m.well+m.reserve:
		if err := makeReserve(path, int64(m.reserve)); err != nil {
			d.log.Warn("cannot make the file that reserves disk space", "error", err)
			return
		}
		d.look()
	}
}

// makeReserve makes a file whose blocks are allocated.
func makeReserve(path string, n int64) (err error) {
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
