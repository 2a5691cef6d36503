// Package backup makes a backup of a cluster, checks it, and restores it into another cluster. docs/formats.md
// describes the file byte by byte.
package backup

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm"
)

const magic = "PHBK"

// fileVersion is the format that this program writes.
const fileVersion = 1

// ErrFile is returned for a file that is no whole, undamaged backup.
var ErrFile = errors.New("not a usable backup")

// ErrVersion is returned for a backup in a format that this program does not know.
var ErrVersion = errors.New("unknown version of a backup")

// Header says where a backup comes from.
type Header struct {
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"`
	Version   string `json:"version"` // release of the node that was asked
	TimeMs    int64  `json:"time_ms"` // when the backup began, in Unix ms
}

// Group is a group in a backup. Its content is that of one moment.
type Group struct {
	Group  string `json:"group"`
	TimeMs int64  `json:"time_ms"` // that moment, in Unix ms
	Token  uint64 `json:"token"`   // the highest fencing token so far
}

// The kinds of parts after the header.
const (
	partGroup = 'g' // a Group as JSON; the blocks that follow are of this group
	partBlock = 'b'
	// partFunctions has the libraries of functions, as FUNCTION DUMP returns them. It is missing if there are none.
	partFunctions = 'f'
	partEnd       = 'e' // the checksum of all bytes before it
)

// maxPart limits the length of a part, so that a damaged length cannot cause a huge allocation.
const maxPart = 64 << 20

// writer writes a backup. After an error it writes nothing.
type writer struct {
	w   *bufio.Writer
	sum *xxhash.Digest
	n   int64
}

func newWriter(out io.Writer, h Header) (*writer, error) {
	w := &writer{w: bufio.NewWriterSize(out, 1<<20), sum: xxhash.New()}
	if err := w.write(append([]byte(magic), fileVersion)); err != nil {
		return nil, err
	}
	return w, w.json(h)
}

func (w *writer) write(b []byte) error {
	w.sum.Write(b)
	n, err := w.w.Write(b)
	w.n += int64(n)
	return err
}

func (w *writer) string(b []byte) error {
	if err := w.write(binary.AppendUvarint(nil, uint64(len(b)))); err != nil {
		return err
	}
	return w.write(b)
}

func (w *writer) json(v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return w.string(b)
}

func (w *writer) group(g Group) error {
	if err := w.write([]byte{partGroup}); err != nil {
		return err
	}
	return w.json(g)
}

func (w *writer) part(kind byte, b []byte) error {
	if err := w.write([]byte{kind}); err != nil {
		return err
	}
	return w.string(b)
}

func (w *writer) end() error {
	if err := w.write([]byte{partEnd}); err != nil {
		return err
	}
	if err := w.write(binary.BigEndian.AppendUint64(nil, w.sum.Sum64())); err != nil {
		return err
	}
	return w.w.Flush()
}

// reader reads a backup.
type reader struct {
	r   *bufio.Reader
	sum *xxhash.Digest
	n   int64
}

// newReader reads the header.
func newReader(in io.Reader) (r *reader, h Header, err error) {
	r = &reader{r: bufio.NewReaderSize(in, 1<<20), sum: xxhash.New()}
	start := make([]byte, len(magic)+1)
	switch err := r.read(start); {
	case err != nil && !errors.Is(err, ErrFile):
		return nil, h, err
	case r.n == 0:
		return nil, h, fmt.Errorf("%w: it is empty", ErrFile)
	case bytes.HasPrefix(start, []byte{0x1f, 0x8b}), bytes.HasPrefix(start, []byte{0x28, 0xb5, 0x2f, 0xfd}), bytes.HasPrefix(start, []byte("\xfd7zX")), bytes.HasPrefix(start, []byte("BZh")):
		return nil, h, errors.New("it is compressed: unpack it first")
	case bytes.HasPrefix(start, []byte("REDIS")):
		return nil, h, errors.New("it is an RDB file: load it into a redis-server, and use \"phononctl import\"")
	case err != nil || string(start[:len(magic)]) != magic:
		return nil, h, fmt.Errorf("%w: it does not start like one", ErrFile)
	case start[len(magic)] != fileVersion:
		return nil, h, fmt.Errorf("%w: it has format %d, and this program knows %d: use the phononctl of a newer release", ErrVersion, start[len(magic)], fileVersion)
	}
	return r, h, r.json(&h)
}

func (r *reader) read(b []byte) error {
	n, err := io.ReadFull(r.r, b)
	r.n += int64(n)
	r.sum.Write(b[:n])
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: it is cut off after %d bytes", ErrFile, r.n)
	}
	return err
}

// ReadByte reads one byte. [binary.ReadUvarint] calls it to read the length of a part.
func (r *reader) ReadByte() (byte, error) {
	var b [1]byte
	err := r.read(b[:])
	return b[0], err
}

func (r *reader) string() ([]byte, error) {
	n, err := binary.ReadUvarint(r)
	switch {
	case errors.Is(err, ErrFile):
		return nil, err
	case err != nil || n > maxPart:
		return nil, fmt.Errorf("%w: it is damaged near byte %d", ErrFile, r.n)
	}
	b := make([]byte, n)
	return b, r.read(b)
}

func (r *reader) json(v any) error {
	b, err := r.string()
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("%w: it is damaged near byte %d", ErrFile, r.n)
	}
	return nil
}

// parts are the functions that get the parts of a backup.
type parts struct {
	group     func(Group) error
	block     func(fsm.Block) error
	functions func(dump []byte) error
}

// each calls the functions for the parts, in their order. It fails unless all of the file is undamaged.
func (r *reader) each(to parts) error {
	for {
		kind, err := r.ReadByte()
		if err != nil {
			return err
		}
		switch kind {
		case partGroup:
			var g Group
			if err = r.json(&g); err == nil {
				err = to.group(g)
			}
		case partBlock:
			var b []byte
			if b, err = r.string(); err == nil {
				err = to.block(b)
			}
		case partFunctions:
			var b []byte
			if b, err = r.string(); err == nil {
				err = to.functions(b)
			}
		case partEnd:
			return r.end()
		default:
			err = fmt.Errorf("%w: it is damaged near byte %d", ErrFile, r.n)
		}
		if err != nil {
			return err
		}
	}
}

func (r *reader) end() error {
	sum := r.sum.Sum64()
	b := make([]byte, 8)
	if err := r.read(b); err != nil {
		return err
	}
	if binary.BigEndian.Uint64(b) != sum {
		return fmt.Errorf("%w: its checksum is wrong", ErrFile)
	}
	if _, err := r.r.ReadByte(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: something follows its end", ErrFile)
	}
	return nil
}

// Read reads a backup, and calls block for the keys in it. It fails unless all of the file is undamaged.
func Read(file io.Reader, group func(Group), block func(fsm.Block) error) error {
	r, _, err := newReader(file)
	if err != nil {
		return err
	}
	return r.each(parts{func(g Group) error { group(g); return nil }, block, func([]byte) error { return nil }})
}
