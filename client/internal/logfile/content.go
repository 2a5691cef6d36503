package logfile

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode/utf8"
)

// A position is an offset times scale, plus six digits of the CRC-32 of the window before that offset. So a counted
// position proves, with one short read, whether a file is the one that was counted.
const (
	window = 1024
	scale  = 1_000_000
)

// A file is read in blocks. A block grows to hold one line, up to maxLine.
const (
	blockSize = 64 << 10
	maxLine   = 16 << 20
)

func offsetOf(position int64) int64 { return position / scale }

func positionOf(offset int64, before []byte) int64 {
	return offset*scale + int64(crc32.ChecksumIEEE(before)%scale)
}

func digest(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:8])
}

// content is an open file, which may grow or be truncated at any time.
type content struct {
	ctx  context.Context
	file file
	// stored ends where the file did when it was opened. So a fast writer cannot keep a call from ending.
	stored *io.SectionReader
	stream *os.File
	// A compressed file has these. Its offsets are those of the original.
	original    *inflater
	fingerprint string

	first     int64  // the offset of the first line, once that is read
	beginning []byte // from there, at least that line
}

// withContent opens a file for use. It returns [ErrChanged] if another file has taken the name since it was listed.
func withContent(ctx context.Context, f file, use func(*content) error) error {
	stream, err := os.Open(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return ErrChanged
	} else if err != nil {
		return err
	}
	defer stream.Close()
	info, err := stream.Stat()
	if err != nil {
		return err
	}
	if !os.SameFile(info, f.info) {
		return ErrChanged
	}

	c := &content{ctx: ctx, file: f, stream: stream, stored: io.NewSectionReader(stream, 0, info.Size())}
	if f.compression() != "" {
		end, err := c.read(max(0, info.Size()-window), window) // has the CRC-32 and the length of the original
		if err != nil {
			return err
		}
		c.fingerprint = digest(fmt.Appendf(nil, "%d:%s", info.Size(), end))
		c.original = &inflater{path: f.path, stored: c.stored}
	}
	return use(c)
}

// read returns fewer bytes only at the end of the file.
func (c *content) read(offset, size int64) ([]byte, error) {
	if c.original != nil {
		return c.original.read(c.ctx, offset, size)
	}
	data := make([]byte, max(0, min(size, c.stored.Size()-offset)))
	n, err := c.stored.ReadAt(data, offset)
	if err == nil || err == io.EOF {
		err = c.ctx.Err()
	}
	return data[:n], err
}

func (c *content) size() (int64, error) {
	if c.original != nil {
		return c.original.size(c.ctx)
	}
	return c.stored.Size(), nil
}

// firstLine returns the first line with its ending, or nothing if it is unfinished.
func (c *content) firstLine() (line []byte, err error) {
	c.beginning, err = c.read(0, blockSize)
	if err == nil && bytes.HasPrefix(c.beginning, []byte{0}) {
		c.first, err = c.skipZeros()
	}
	if err == nil && (c.first > 0 || bytes.IndexByte(c.beginning, '\n') < 0) {
		c.beginning, err = c.readLines(c.first, 0)
	}
	for line := range bytes.Lines(c.completeLines(c.beginning)) {
		return line, err
	}
	return nil, err
}

// skipZeros passes what a writer without O_APPEND leaves in a truncated file: a zero for each byte that it has written.
func (c *content) skipZeros() (offset int64, _ error) {
	if c.original == nil {
		offset = holeSize(c.stream, c.stored.Size())
	}
	for {
		data, err := c.read(offset, blockSize)
		if err != nil || len(data) == 0 || bytes.Count(data, []byte{0}) < len(data) {
			return offset + int64(len(data)-len(bytes.TrimLeft(data, "\x00"))), err
		}
		offset += int64(len(data))
	}
}

// completeLines cuts an unfinished line from what readLines has read. Data without a line ending is the file's end.
func (c *content) completeLines(data []byte) []byte {
	end := bytes.LastIndexByte(data, '\n') + 1
	if end == 0 && c.file.final {
		return data
	}
	return data[:end]
}

// positionAt returns false if the file ends before the offset.
func (c *content) positionAt(offset int64) (position int64, ok bool, err error) {
	start := max(0, offset-window)
	if c.first == 0 && offset <= int64(len(c.beginning)) {
		return positionOf(offset, c.beginning[start:offset]), true, nil
	}
	before, err := c.read(start, offset-start)
	return positionOf(offset, before), int64(len(before)) == offset-start, err
}

// agreesWith reports whether the longer of two files has the end of the shorter one.
func (c *content) agreesWith(other *content) (bool, error) {
	size, err := c.size()
	if err != nil {
		return false, err
	}
	theirs, ok, err := other.positionAt(size)
	if err != nil {
		return false, err
	}
	if !ok {
		if size, err = other.size(); err != nil {
			return false, err
		}
		if theirs, _, err = other.positionAt(size); err != nil {
			return false, err
		}
	}
	ours, _, err := c.positionAt(size)
	return ours == theirs, err
}

// linesAfter returns the next block of complete lines after a position.
func (c *content) linesAfter(position int64) (texts []string, positions []int64, err error) {
	if position == 0 {
		position = positionOf(c.first, make([]byte, min(c.first, window)))
	}
	offset := offsetOf(position)
	known := min(offset, window)
	start := offset - known
	data, err := c.readLines(start, known)
	if err != nil {
		return nil, nil, err
	}
	if int64(len(data)) < known || positionOf(offset, data[:known]) != position {
		return nil, nil, ErrChanged
	}
	if err := c.confirm(start, data); err != nil {
		return nil, nil, err
	}

	end := known
	for line := range bytes.Lines(c.completeLines(data[known:])) {
		text, complete := bytes.CutSuffix(line, []byte("\n"))
		if complete {
			text = bytes.TrimSuffix(text, []byte("\r"))
		}
		if start+end == c.first {
			text = bytes.TrimPrefix(text, []byte("\ufeff"))
		}
		end += int64(len(line))
		texts = append(texts, decode(text))
		positions = append(positions, positionOf(start+end, data[max(0, end-window):end]))
	}
	if len(texts) > 0 && offset > c.first && data[known-1] != '\n' { // the rest of a line that is counted
		return c.linesAfter(positions[0])
	}
	return texts, positions, nil
}

// readLines reads from start, until a line ends after the known bytes, or the file ends.
func (c *content) readLines(start, known int64) ([]byte, error) {
	for size := int64(blockSize); size <= maxLine; size *= 2 {
		data, err := c.read(start, known+size)
		if err != nil || int64(len(data)) < known+size || bytes.IndexByte(data[known:], '\n') >= 0 {
			return data, err
		}
	}
	return nil, fmt.Errorf("%w: that at byte %d of %s is longer than %d MiB; shorten it, or move the file away",
		ErrLongLine, start+known, c.file.path, maxLine>>20)
}

// confirm returns [ErrChanged] unless data is from the file that was recognized, and not in part from what has refilled
// it.
func (c *content) confirm(start int64, data []byte) error {
	if c.original != nil {
		return nil
	}
	if err := c.expect(start, data); err != nil {
		return err
	}
	return c.expect(c.first, c.beginning[:min(len(c.beginning), window)])
}

func (c *content) expect(offset int64, want []byte) error {
	got, err := c.read(offset, int64(len(want)))
	if err == nil && !bytes.Equal(got, want) {
		return ErrChanged
	}
	return err
}

// decode replaces each maximal subpart of invalid UTF-8 (Unicode, section 3.9), as Python does, so that both clients
// count the same key. The standard library replaces either each byte or each run.
func decode(text []byte) string {
	if utf8.Valid(text) {
		return string(text)
	}
	var valid strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		for r == utf8.RuneError && size < len(text) && !utf8.FullRune(text[:size+1]) {
			size++
		}
		valid.WriteRune(r)
		text = text[size:]
	}
	return valid.String()
}
