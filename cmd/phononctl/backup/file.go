package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm"
)

const magic = "PHBK"

// fileVersion is the format that is written. Version 1 is still read: it has no metadata, and is never partial.
const fileVersion = 2

// ErrFile is returned for a file that is truncated, corrupt or not a backup.
var ErrFile = errors.New("not a usable backup")

// ErrVersion is returned for a backup with an unsupported format version.
var ErrVersion = errors.New("unsupported backup version")

// Header identifies the source of a backup.
type Header struct {
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"`
	Version   string `json:"version"` // release of the responding node
	TimeMs    int64  `json:"time_ms"` // when the backup began, in Unix ms
	// OriginID is the id of the first cluster in the chain of restores that led to this one, if any.
	OriginID string `json:"origin_id,omitempty"`
	// LineageID is the cluster's lineage (see package lineage), if that differs from [Header.origin].
	LineageID string `json:"lineage_id,omitempty"`
	// Missing lists the groups with keys that the backup lacks. It is empty unless the backup is partial.
	Missing []Missing `json:"missing,omitempty"`
	// Token is the highest fencing token that any reachable replica knew. It is set if a group was unavailable.
	Token uint64 `json:"token,omitempty"`
	// Undo marks the backup that an in-place restore takes of the keys that it replaces.
	Undo bool `json:"undo,omitempty"`
	// Warnings tell what else the backup lacks.
	Warnings []string `json:"warnings,omitempty"`
}

// Missing describes a group that owns keys, and was unavailable during a backup.
type Missing struct {
	Group string   `json:"group"`
	Keys  []string `json:"keys"` // in words, one entry per placement rule
}

func (m Missing) String() string { return "group " + m.Group + " (" + strings.Join(m.Keys, ", ") + ")" }

// origin returns the id of the first cluster in the chain of complete restores, which may be the backup's own.
func (h Header) origin() string { return cmp.Or(h.OriginID, h.ClusterID) }

// LacksUsers reports whether the backup omits the cluster's users.
func (h Header) LacksUsers() bool {
	return slices.ContainsFunc(h.Warnings, func(w string) bool { return strings.HasPrefix(w, "the backup has no users") })
}

// Source names the cluster that made the backup, and the time. The id is as short as in the names of nightly backups.
func (h Header) Source() string {
	return fmt.Sprintf("cluster %q with the id %.8s made it at %s",
		h.Cluster, h.ClusterID, time.UnixMilli(h.TimeMs).UTC().Format(time.RFC3339))
}

// Lacks names the missing groups and their keys.
func (h Header) Lacks() string {
	var list []string
	for _, m := range h.Missing {
		list = append(list, m.String())
	}
	return strings.Join(list, " and ")
}

// Group describes one group's point-in-time snapshot in a backup.
type Group struct {
	Group  string `json:"group"`
	TimeMs int64  `json:"time_ms"` // time of the snapshot, in Unix ms
	Token  uint64 `json:"token"`   // the highest fencing token so far
}

// The kinds of records that follow the header.
const (
	partGroup    = 'g' // a Group as JSON; the following blocks belong to it
	partBlock    = 'b'
	partMetadata = 'm' // a metadata as JSON
	// partFunctions holds the output of FUNCTION DUMP. It is omitted if there are no libraries.
	partFunctions = 'f'
	partEnd       = 'e' // the checksum of all bytes before it
)

// maxPart limits the length of a record, so that a corrupt length cannot cause a huge allocation.
const maxPart = 64 << 20

// writer writes a backup. After an error it writes nothing and repeats the error, as [bufio.Writer] does, so only the last
// write of a record needs a check.
type writer struct {
	w   *bufio.Writer
	sum *xxhash.Digest
	n   int64
}

func newWriter(out io.Writer, h Header) (*writer, error) {
	w := &writer{w: bufio.NewWriterSize(out, 1<<20), sum: xxhash.New()}
	w.write(append([]byte(magic), fileVersion))
	return w, w.json(h)
}

func (w *writer) write(b []byte) error {
	w.sum.Write(b)
	n, err := w.w.Write(b)
	w.n += int64(n)
	return err
}

func (w *writer) string(b []byte) error {
	w.write(binary.AppendUvarint(nil, uint64(len(b))))
	return w.write(b)
}

func (w *writer) json(v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return w.string(b)
}

func (w *writer) jsonPart(kind byte, v any) error {
	w.write([]byte{kind})
	return w.json(v)
}

func (w *writer) part(kind byte, b []byte) error {
	w.write([]byte{kind})
	return w.string(b)
}

func (w *writer) end() error {
	w.write([]byte{partEnd})
	w.write(binary.BigEndian.AppendUint64(nil, w.sum.Sum64()))
	return w.w.Flush()
}

// reader reads a backup.
type reader struct {
	r        *bufio.Reader
	sum      *xxhash.Digest
	n        int64
	metadata metadata // set by each
}

// newReader reads the header.
func newReader(in io.Reader) (r *reader, h Header, err error) {
	r = &reader{r: bufio.NewReaderSize(in, 1<<20), sum: xxhash.New()}
	start := make([]byte, len(magic)+1)
	err = r.read(start)
	switch {
	case err != nil && !errors.Is(err, ErrFile):
		return nil, h, err
	case r.n == 0:
		return nil, h, fmt.Errorf("%w: it is empty", ErrFile)
	case isCompressed(start):
		return nil, h, errors.New("it is compressed: unpack it first, or into a pipe")
	case bytes.HasPrefix(start, []byte("REDIS")), bytes.HasPrefix(start, []byte("VALKE")):
		return nil, h, errors.New("it is an RDB file: use \"phononctl import --from FILE\"")
	case err != nil || string(start[:len(magic)]) != magic:
		return nil, h, fmt.Errorf("%w: unrecognized file header", ErrFile)
	case start[len(magic)] < 1 || start[len(magic)] > fileVersion:
		return nil, h, fmt.Errorf("%w: format %d, but this phononctl supports up to %d: use a newer release",
			ErrVersion, start[len(magic)], fileVersion)
	}

	err = r.json(&h)
	if start[len(magic)] == 1 && len(h.Warnings) == 0 {
		h.Warnings = []string{"the backup has no users, settings or placement rules, because an older phononctl wrote it"}
	}
	return r, h, err
}

// isCompressed reports whether a file starts with the magic number of gzip, zstd, xz or bzip2.
func isCompressed(start []byte) bool {
	return bytes.HasPrefix(start, []byte{0x1f, 0x8b}) ||
		bytes.HasPrefix(start, []byte{0x28, 0xb5, 0x2f, 0xfd}) ||
		bytes.HasPrefix(start, []byte("\xfd7zX")) ||
		bytes.HasPrefix(start, []byte("BZh"))
}

func (r *reader) read(b []byte) error {
	n, err := io.ReadFull(r.r, b)
	r.n += int64(n)
	r.sum.Write(b[:n])
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: truncated after %d bytes", ErrFile, r.n)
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
	start := r.n
	n, err := binary.ReadUvarint(r)
	switch {
	case err != nil && r.n-start < binary.MaxVarintLen64: // not an overflow, so the read failed
		return nil, err
	case err != nil || n > maxPart:
		return nil, fmt.Errorf("%w: corrupt near byte %d", ErrFile, r.n)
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
		return fmt.Errorf("%w: corrupt near byte %d", ErrFile, r.n)
	}
	return nil
}

// parts holds a callback for each kind of record.
type parts struct {
	group     func(Group) error
	block     func(fsm.Block) error
	functions func(dump []byte) error
}

// each calls the callback for each record, in order. It fails if any part of the file is corrupt.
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
		case partBlock, partFunctions:
			var b []byte
			b, err = r.string()
			if err == nil && kind == partBlock {
				err = to.block(b)
			} else if err == nil {
				err = to.functions(b)
			}
		case partMetadata:
			err = r.json(&r.metadata)
		case partEnd:
			return r.end()
		default:
			err = fmt.Errorf("%w: corrupt near byte %d", ErrFile, r.n)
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
		return fmt.Errorf("%w: checksum mismatch", ErrFile)
	}
	if _, err := r.r.ReadByte(); err == nil {
		return fmt.Errorf("%w: trailing data after the end marker", ErrFile)
	} else if !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// Read reads a backup, calling group for each group and block for each block of keys. It fails if any part of
// the file is corrupt.
func Read(file io.Reader, group func(Group), block func(fsm.Block) error) error {
	r, _, err := newReader(file)
	if err != nil {
		return err
	}
	return r.each(parts{
		group: func(g Group) error {
			group(g)
			return nil
		},
		block:     block,
		functions: func([]byte) error { return nil },
	})
}
