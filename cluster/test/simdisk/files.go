package simdisk

import (
	"bytes"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"syscall"

	"github.com/hashicorp/raft-wal/types"
)

// files is an in-memory directory for raft-wal, including its metadata store. It tracks what would survive a
// power failure.
type files struct {
	mu      sync.Mutex
	names   map[string]*file // the files as the process sees them
	durable map[string]*file // the files whose directory entries would survive a power failure
	// list and stable are raft-wal's metadata. Each write replaces one of them atomically and durably.
	list   types.PersistentState
	stable map[string][]byte

	full   bool
	fault  error // the error that every sync returns, or nil
	gone   bool
	states []*files // copies of the state before the interrupted write and after each of its steps
}

// file is the content of a file.
type file struct {
	data  []byte         // the data written so far; zeros follow up to size
	size  int64          // the allocated size of the file
	disk  int64          // the file size that would survive a power failure
	dirty map[int][]byte // sectors written since the last sync, with their durable content
	// unsynced holds sectors whose sync has failed, with their durable content. As on Linux, reads return the
	// new data, but no later sync writes it.
	unsynced map[int][]byte
}

func newFiles() *files {
	return &files{names: map[string]*file{}, durable: map[string]*file{}, stable: map[string][]byte{}}
}

// do runs f unless the power has failed.
func (fs *files) do(f func() error) error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.gone {
		return ErrGone
	}
	return f()
}

func (fs *files) fill(on bool) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.full = on
}

// fail makes every sync fail with err, until it is called with nil.
func (fs *files) fail(err error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.fault = err
}

// record starts keeping copies of the state: the current one, and one after each change.
func (fs *files) record() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.states = []*files{fs.clone()}
}

// step saves a copy of the state while recording. It is called after every change.
func (fs *files) step() {
	if fs.states != nil {
		fs.states = append(fs.states, fs.clone())
	}
}

// end makes fs unusable, and returns the states saved since fs.record was called, the current one last.
func (fs *files) end() []*files {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.gone = true
	return append(fs.states, fs.clone())
}

func (fs *files) clone() *files {
	c := &files{names: map[string]*file{}, durable: map[string]*file{}, list: fs.list, stable: fs.stable, full: fs.full}
	copies := map[*file]*file{}
	for _, dir := range []struct{ from, to map[string]*file }{{fs.names, c.names}, {fs.durable, c.durable}} {
		for name, f := range dir.from {
			if copies[f] == nil {
				copies[f] = &file{
					data:     bytes.Clone(f.data),
					size:     f.size,
					disk:     f.disk,
					dirty:    maps.Clone(f.dirty),
					unsynced: maps.Clone(f.unsynced),
				}
			}
			dir.to[name] = copies[f]
		}
	}
	return c
}

// afterCrash reduces fs, which must not be in use, to what survives a power failure. An unsynced create or
// delete may or may not survive.
func (fs *files) afterCrash(rng *rand.Rand) *files {
	left := map[string]*file{}
	all := maps.Clone(fs.names)
	maps.Copy(all, fs.durable)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		f, synced := fs.names[name], fs.durable[name]
		if f != synced && rng.IntN(2) == 0 {
			f = synced
		}
		if f != nil {
			f.lose(rng)
			left[name] = f
		}
	}
	fs.names, fs.durable = left, maps.Clone(left)
	return fs
}

// lose discards a random part of the data that was not synced.
func (f *file) lose(rng *rand.Rand) {
	likely := rng.Float64()
	for _, i := range slices.Sorted(maps.Keys(f.dirty)) {
		if rng.Float64() < likely {
			f.revert(i, f.dirty[i])
		}
	}
	for i, old := range f.unsynced {
		f.revert(i, old)
	}
	f.unsynced = nil
	if f.size != f.disk && rng.IntN(2) == 0 {
		f.size = f.disk
		f.data = f.data[:min(int64(len(f.data)), f.size)]
	}
	f.synced()
}

// revert restores the durable content of sector i.
func (f *file) revert(i int, old []byte) {
	at := f.data[i*sector : min((i+1)*sector, len(f.data))]
	clear(at[copy(at, old):])
}

// syncFailed marks the dirty sectors so that no later sync writes them.
func (f *file) syncFailed() {
	if f.unsynced == nil {
		f.unsynced = map[int][]byte{}
	}
	maps.Copy(f.unsynced, f.dirty)
	f.dirty = map[int][]byte{}
}

func (f *file) synced() {
	f.disk = f.size
	f.dirty = map[int][]byte{}
}

func (f *file) writeAt(b []byte, at int) {
	for i := at / sector; i*sector < at+len(b); i++ {
		if old, ok := f.unsynced[i]; ok {
			f.dirty[i] = old
			delete(f.unsynced, i)
		} else if _, ok := f.dirty[i]; !ok {
			f.dirty[i] = bytes.Clone(f.data[min(i*sector, len(f.data)):min((i+1)*sector, len(f.data))])
		}
	}
	if n := at + len(b) - len(f.data); n > 0 {
		f.data = append(f.data, make([]byte, n)...)
	}
	copy(f.data[at:], b)
	f.size = max(f.size, int64(len(f.data)))
}

// The following methods implement types.VFS for a single directory.

func (fs *files) ListDir(string) (names []string, err error) {
	err = fs.do(func() error {
		names = slices.Sorted(maps.Keys(fs.names))
		return nil
	})
	return names, err
}

func (fs *files) Create(_, name string, size uint64) (types.WritableFile, error) {
	f := &file{size: int64(size)}
	f.dirty = map[int][]byte{}
	err := fs.do(func() error {
		switch {
		case fs.names[name] != nil:
			return &os.PathError{Op: "create", Path: name, Err: os.ErrExist}
		case fs.full:
			return &os.PathError{Op: "create", Path: name, Err: syscall.ENOSPC}
		}
		fs.names[name] = f
		fs.step()
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &opened{fs: fs, file: f, name: name}, nil
}

func (fs *files) Delete(_, name string) error {
	return fs.do(func() error {
		if fs.names[name] == nil {
			return &os.PathError{Op: "remove", Path: name, Err: os.ErrNotExist}
		}
		delete(fs.names, name)
		fs.step()
		fs.durable = maps.Clone(fs.names) // raft-wal syncs the directory here, so all entries become durable
		fs.step()
		return nil
	})
}

func (fs *files) OpenReader(dir, name string) (types.ReadableFile, error) {
	return fs.OpenWriter(dir, name)
}

func (fs *files) OpenWriter(_, name string) (types.WritableFile, error) {
	var f *file
	err := fs.do(func() error {
		f = fs.names[name]
		if f == nil {
			return &os.PathError{Op: "open", Path: name, Err: os.ErrNotExist}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &opened{fs: fs, file: f, name: name}, nil
}

// opened is an open file.
type opened struct {
	fs   *files
	file *file
	name string
}

func (o *opened) Close() error { return nil }

func (o *opened) ReadAt(b []byte, at int64) (n int, err error) {
	err = o.fs.do(func() error {
		n = int(min(int64(len(b)), max(o.file.size-at, 0)))
		clear(b[:n])
		if at < int64(len(o.file.data)) {
			copy(b[:n], o.file.data[at:])
		}
		if n < len(b) {
			return io.EOF
		}
		return nil
	})
	return n, err
}

func (o *opened) WriteAt(b []byte, at int64) (n int, err error) {
	err = o.fs.do(func() error {
		n = len(b)
		if o.fs.full {
			n = int(min(int64(n), max(o.file.size-at, 0)))
		}
		o.file.writeAt(b[:n], int(at))
		o.fs.step()
		if n < len(b) {
			return &os.PathError{Op: "write", Path: o.name, Err: syscall.ENOSPC}
		}
		return nil
	})
	return n, err
}

func (o *opened) Sync() error {
	return o.fs.do(func() error {
		if o.fs.fault != nil {
			o.file.syncFailed()
			o.fs.step()
			return &os.PathError{Op: "sync", Path: o.name, Err: o.fs.fault}
		}
		o.file.synced()
		if o.fs.names[o.name] == o.file {
			o.fs.durable = maps.Clone(o.fs.durable)
			o.fs.durable[o.name] = o.file
		}
		o.fs.step()
		return nil
	})
}
