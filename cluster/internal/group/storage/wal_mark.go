package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"github.com/hashicorp/raft-wal/types"

	"phonond/cluster/shared/atomicfile"
)

// A log whose last batches were zeroed looks like one to which they were never written. So a separate file, the mark,
// records how far the log has been synced. It is written after each sync, but is itself synced only when the log is
// closed. Whichever version of it a crash leaves is therefore never ahead of an intact log.
//
// raft-wal never shortens a segment: it removes the last entries by starting a new one. So the mark never has to go back.

const (
	markFile  = "synced"
	markBytes = 20
)

// syncedEnd is the end of a batch that has reached the disk. The zero value says nothing.
type syncedEnd struct {
	segment uint64 // the segment's id
	offset  int64
}

func (e syncedEnd) encode() (b [markBytes]byte) {
	binary.LittleEndian.PutUint64(b[0:], e.segment)
	binary.LittleEndian.PutUint64(b[8:], uint64(e.offset))
	binary.LittleEndian.PutUint32(b[16:], crc32.Checksum(b[:16], crcTable))
	return b
}

// decodeSyncedEnd returns the zero value if the mark was never written, or is torn.
func decodeSyncedEnd(b [markBytes]byte) syncedEnd {
	e := syncedEnd{segment: binary.LittleEndian.Uint64(b[0:]), offset: int64(binary.LittleEndian.Uint64(b[8:]))}
	if e.encode() != b {
		return syncedEnd{}
	}
	return e
}

// mark is the open file of a log's mark. A nil mark records nothing.
type mark struct {
	file  *os.File
	found syncedEnd // at startup
}

func openMark(path string) (*mark, error) {
	f, err := atomicfile.Open(func() (*os.File, error) { return os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600) })
	if err != nil {
		return nil, err
	}
	var b [markBytes]byte
	if _, err := f.ReadAt(b[:], 0); err != nil && err != io.EOF {
		return nil, errors.Join(err, f.Close())
	}
	return &mark{file: f, found: decodeSyncedEnd(b)}, nil
}

// errLostEnd is returned if a log lacks batches that were synced.
var errLostEnd = errors.New("the end of the log is lost")

// check returns an error if a log ends before the mark. end is that of the last complete batch in its newest segment.
func (m *mark) check(end syncedEnd) error {
	switch {
	case m == nil:
	case m.found.segment > end.segment:
		return fmt.Errorf("%w: segment %x was written, but %s does not list it", errLostEnd, m.found.segment, walMetaFile)
	case m.found.segment == end.segment && m.found.offset > end.offset:
		return fmt.Errorf("%w: %d bytes of its newest segment were written, but only %d are intact",
			errLostEnd, m.found.offset, end.offset)
	}
	return nil
}

// lostEndError returns the error for operators about a log whose end is lost.
func (m *mark) lostEndError(dir string, err error) error {
	return fmt.Errorf("%w. If no other node has a replica, restore a backup, or delete %s to start without the "+
		"last acknowledged writes", Damaged(dir, err), m.file.Name())
}

// follow returns a segment whose syncs advance the mark. The library must only append to it.
func (m *mark) follow(f types.WritableFile, name string) types.WritableFile {
	s, ok := parseSegmentName(name)
	if m == nil || !ok {
		return f
	}
	return &markedSegment{WritableFile: f, mark: m, end: syncedEnd{segment: s.ID}}
}

func (m *mark) close() {
	if m != nil { // errors are ignored, because an older mark is still valid
		_ = m.file.Sync()
		_ = m.file.Close()
	}
}

type markedSegment struct {
	types.WritableFile
	mark *mark
	end  syncedEnd // of the last write
}

func (s *markedSegment) WriteAt(b []byte, offset int64) (int, error) {
	s.end.offset = offset + int64(len(b))
	return s.WritableFile.WriteAt(b, offset)
}

func (s *markedSegment) Sync() error {
	err := s.WritableFile.Sync()
	if err == nil && s.end.offset > 0 {
		b := s.end.encode()
		_, _ = s.mark.file.WriteAt(b[:], 0) // the batch is durable, and an older mark is still valid
	}
	return err
}
