package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"phonond/cluster/shared/atomicfile"
)

// walRepair sits between raft-wal and the disk. Before the library opens a log, walRepair
//   - completes a segment rotation that a crash interrupted. The newest segment is then sealed although
//     the segment list says otherwise, and the library would reject every append.
//   - erases a torn batch. The library would overwrite only its start, and after another crash could
//     read the rest as valid entries or as the end of a segment.
//   - rewrites data that may never have reached the disk (see [rewriteAndSync]).
//   - rejects a corrupt log. The library would treat a missing or truncated segment as empty, and ignore
//     everything after a corrupt frame. Only the [mark] tells lost last batches from a torn one.
//
// A segment is a header followed by frames. A frame has an eight-byte header and a payload padded to a multiple
// of eight. It holds an entry, the index of a sealed segment, or the checksum that ends a batch (raft-wal,
// segment/format.go).
type walRepair struct {
	types.VFS
	types.MetaStore
	failure
	segmentBytes uint32
	mark         *mark
}

// keySegment is the stable store key for the name of the last segment file that was created. If the segment
// list names a newer one, the node crashed before it created that file, so no entries are missing.
var keySegment = []byte("PhononSegment")

// crcTable is for the checksums of batches.
var crcTable = crc32.MakeTable(crc32.Castagnoli)

// The kinds of frames, and the sizes of the headers and of an element of the index.
const (
	frameEntry   = 1
	frameIndex   = 2
	frameCommit  = 3
	frameHeader  = 8
	segmentHead  = 32
	indexElement = 4
)

// Create creates a segment and makes its directory entry durable.
func (r *walRepair) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := atomicfile.Open(func() (types.WritableFile, error) { return r.VFS.Create(dir, name, size) })
	if err != nil {
		return nil, r.note(fmt.Errorf("%s: %w", name, err))
	}
	if err = ensureDirSynced(dir, f.Sync()); err == nil {
		err = r.SetStable(keySegment, []byte(name))
	}
	if err != nil {
		return nil, r.note(errors.Join(fmt.Errorf("%s: %w", name, err), f.Close()))
	}
	return r.mark.follow(f, name), nil
}

// Delete removes a segment.
func (r *walRepair) Delete(dir, name string) error {
	return ensureDirSynced(dir, r.VFS.Delete(dir, name))
}

// OpenReader opens a segment.
func (r *walRepair) OpenReader(dir, name string) (types.ReadableFile, error) {
	return atomicfile.Open(func() (types.ReadableFile, error) { return r.VFS.OpenReader(dir, name) })
}

// OpenWriter opens the newest segment for appending.
func (r *walRepair) OpenWriter(dir, name string) (types.WritableFile, error) {
	f, err := r.openWritable(dir, name)
	if err != nil {
		return nil, err
	}
	return r.mark.follow(f, name), nil
}

func (r *walRepair) openWritable(dir, name string) (types.WritableFile, error) {
	return atomicfile.Open(func() (types.WritableFile, error) { return r.VFS.OpenWriter(dir, name) })
}

// ensureDirSynced retries the directory sync that ends the library's creation or removal of a file, if it
// failed for lack of file descriptors.
func ensureDirSynced(dir string, err error) error {
	if atomicfile.IsOutOfDescriptors(err) {
		return atomicfile.SyncDir(dir)
	}
	return err
}

// CommitState stores the list of segments.
func (r *walRepair) CommitState(s types.PersistentState) error {
	if err := r.MetaStore.CommitState(s); err != nil {
		return r.note(fmt.Errorf("%s: %w", walMetaFile, err))
	}
	return nil
}

// Load checks and repairs the segments, and returns their list.
func (r *walRepair) Load(dir string) (types.PersistentState, error) {
	s, err := atomicfile.Open(func() (types.PersistentState, error) { return r.MetaStore.Load(dir) })
	if err != nil {
		return s, err
	}
	if len(s.Segments) == 0 {
		return s, cmp.Or(r.noSegments(dir), r.mark.check(syncedEnd{}))
	}

	last := len(s.Segments) - 1
	for _, info := range s.Segments[:last] {
		if err := r.checkSealed(dir, info); err != nil {
			return s, fmt.Errorf("%s: %w", segment.FileName(info), err)
		}
	}
	end, err := r.repairNewest(dir, s.Segments[last])
	if err != nil {
		return s, fmt.Errorf("%s: %w", segment.FileName(s.Segments[last]), err)
	}
	if end.index == 0 {
		return s, nil
	}

	// The newest segment has an index, so it was sealed, but the node stopped before the list recorded that. Complete
	// the rotation: mark the segment as sealed, and list a successor, whose file the library will create.
	newest := &s.Segments[last]
	newest.MaxIndex = newest.BaseIndex + end.entries - 1
	newest.IndexStart = uint64(end.index)
	newest.SealTime = time.Now()
	s.Segments = append(s.Segments, types.SegmentInfo{
		ID:         s.NextSegmentID,
		BaseIndex:  newest.MaxIndex + 1,
		MinIndex:   newest.MaxIndex + 1,
		SizeLimit:  r.segmentBytes,
		Codec:      newest.Codec,
		CreateTime: newest.SealTime,
	})
	s.NextSegmentID++
	return s, r.CommitState(s)
}

// ListDir lists a directory, omitting .wal files that are not segments, such as an operator's copies. The
// library would report them as corruption.
func (r *walRepair) ListDir(dir string) ([]string, error) {
	names, err := r.VFS.ListDir(dir)
	return slices.DeleteFunc(names, func(name string) bool {
		_, ok := parseSegmentName(name)
		return strings.HasSuffix(name, ".wal") && !ok
	}), err
}

// parseSegmentName returns the base index and the id of a segment.
func parseSegmentName(name string) (s types.SegmentInfo, ok bool) {
	_, err := fmt.Sscanf(name, "%d-%x", &s.BaseIndex, &s.ID)
	return s, err == nil && segment.FileName(s) == name
}

// noSegments is called when the segment list is empty. It returns an error if segment files exist, because the
// library would delete them.
func (r *walRepair) noSegments(dir string) error {
	names, err := r.ListDir(dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if strings.HasSuffix(name, ".wal") {
			return fmt.Errorf("%w: %s does not list %s", wal.ErrCorrupt, walMetaFile, name)
		}
	}
	return nil
}

// checkSealed returns an error if a sealed segment is truncated.
func (r *walRepair) checkSealed(dir string, s types.SegmentInfo) error {
	f, err := r.OpenReader(dir, segment.FileName(s))
	if err != nil {
		return err
	}
	defer f.Close()
	// The index follows the entries, and holds the file offset of each. If the element for the last entry can be read,
	// the file is long enough for all of them.
	var offset [indexElement]byte
	at := s.IndexStart + indexElement*(s.MaxIndex-s.BaseIndex)
	if n, err := f.ReadAt(offset[:], int64(at)); n < len(offset) {
		return fmt.Errorf("read segment index: %w", err)
	}
	if o := binary.LittleEndian.Uint32(offset[:]); uint64(o) >= s.IndexStart {
		return fmt.Errorf("%w: segment index points to offset %d, beyond the entries", wal.ErrCorrupt, o)
	}
	return nil
}

// repairNewest erases a torn write from the newest segment and makes the rest durable. It returns an error for
// any other kind of damage.
func (r *walRepair) repairNewest(dir string, s types.SegmentInfo) (end segmentEnd, err error) {
	name := segment.FileName(s)
	existing, err := r.GetStable(keySegment)
	if err != nil {
		return end, err
	}
	// begun means that Create has finished for this segment, so its file must exist at its full size. Otherwise a crash
	// may have left no file, or one without entries, which is deleted so that the library creates it again.
	begun := string(existing) == name
	f, err := r.openWritable(dir, name)
	if errors.Is(err, os.ErrNotExist) && !begun {
		return end, r.mark.check(syncedEnd{segment: s.ID}) // if the segment was never created, the library will create it
	}
	if err != nil {
		return end, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	file := bytes.NewBuffer(make([]byte, 0, int(s.SizeLimit)+bytes.MinRead))
	if _, err := file.ReadFrom(io.NewSectionReader(f, 0, math.MaxInt64)); err != nil {
		return end, err
	}
	b := file.Bytes()
	end = findEnd(b)
	lost := r.mark.check(syncedEnd{segment: s.ID, offset: int64(end.offset)})
	if !begun && end.offset == 0 && lost == nil {
		return end, r.Delete(dir, name)
	}
	if len(b) < int(s.SizeLimit) {
		return end, fmt.Errorf("%w: segment has %d bytes, want at least %d", wal.ErrCorrupt, len(b), s.SizeLimit)
	}
	if hasBatch(b, end.offset) {
		return end, fmt.Errorf("%w: corrupt frame at offset %d is followed by valid entries",
			wal.ErrCorrupt, end.offset)
	}
	if lost != nil {
		return end, lost
	}

	clear(b[end.offset:])
	// Rewrite only the last batch and the zeroed tail. Every earlier batch was synced before the next was
	// written, but the zeros may come from an earlier repair whose sync failed.
	if _, err := f.WriteAt(b[end.last:], int64(end.last)); err != nil {
		return end, err
	}
	return end, f.Sync()
}

// segmentEnd describes the valid part of a segment.
type segmentEnd struct {
	last    int    // the offset of the last complete batch
	offset  int    // the offset after the last complete batch
	entries uint64 // the number of entries before offset
	index   int    // the offset of the segment's index frame if it is sealed, else 0
}

// findEnd reads a segment and returns the end of its valid part.
func findEnd(b []byte) (end segmentEnd) {
	// now advances with every frame. end follows it only at a commit frame whose checksum matches the batch.
	now := segmentEnd{offset: segmentHead}
	for now.offset+frameHeader <= len(b) {
		kind, n, next := frameAt(b, now.offset)
		switch kind {
		case frameEntry:
			now.entries++
		case frameIndex:
			now.index = now.offset + frameHeader
		case frameCommit:
			if crc32.Checksum(b[end.offset:now.offset], crcTable) != n {
				return end
			}
			now.last = end.offset
			end = now
			end.offset = next
		default:
			return end
		}
		now.offset = next
	}
	return end
}

// frameAt reads the header of a frame. It returns the frame's kind, its length or checksum, and the
// offset of the next frame.
func frameAt(b []byte, at int) (kind, n uint32, next int) {
	kind = binary.LittleEndian.Uint32(b[at:])
	n = binary.LittleEndian.Uint32(b[at+4:])
	next = at + frameHeader
	if kind == frameEntry || kind == frameIndex {
		next += (int(n) + frameHeader - 1) &^ (frameHeader - 1) // n, rounded up to a multiple of eight
	}
	return kind, n, next
}

// hasBatch reports whether a complete batch follows end, the end of a segment's valid part. That means
// corruption: a crash leaves only a torn batch, with nothing after it.
//
// There are two cases. If only the type of the batch's commit frame is corrupt, the batch at end is otherwise
// complete. If the corruption is elsewhere in that batch, the next batch is complete and starts after the
// commit frame. That frame is hard to locate, because a length may be corrupt and entries may look like frames,
// so every plausible position is tried.
func hasBatch(b []byte, end int) bool {
	if isBatch(b, end, max(end, segmentHead)) {
		return true
	}
	for at := end; at+frameHeader <= len(b); at += frameHeader {
		if kind, _, next := frameAt(b, at); kind == frameCommit && isBatch(b, next, next) {
			return true
		}
	}
	return false
}

// isBatch reports whether a valid batch starts at offset from: scanning frames from offset at must reach one
// that holds the checksum of the batch. That frame's type is ignored, because it may be corrupt.
func isBatch(b []byte, from, at int) bool {
	sum := uint32(0)
	summed := from
	for at+frameHeader <= len(b) {
		kind, n, next := frameAt(b, at)
		sum = crc32.Update(sum, crcTable, b[summed:at])
		summed = at
		switch {
		case at > from && sum == n:
			return true
		case kind != frameEntry && kind != frameIndex:
			return false
		}
		at = next
	}
	return false
}
