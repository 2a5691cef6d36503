// Package rdbfile reads the RDB files of Redis and Valkey for package transfer. It holds one small value in memory at a
// time, and reads a large one element by element. See rdb.h and rdb.c in either server.
package rdbfile

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/rdb"
)

// The newest versions of the format that this package reads.
const (
	newestRedis  = 15 // Redis 8.10
	newestValkey = 80 // Valkey 9.0; earlier releases write the files of Redis 7.2
)

const (
	headerLen     = 9 // "REDIS0011" or "VALKEY080"
	checksumSince = 5 // the first version that ends with a checksum
	eofMarkLen    = 40
	maxPadding    = 1 << 20
)

// Error is a defect of the file.
type Error struct {
	Offset int64
	Reason string
}

func (e *Error) Error() string { return fmt.Sprintf("offset %d: %s", e.Offset, e.Reason) }

// File is an RDB file that has been checked. Its methods may be called concurrently.
type File struct {
	Databases map[int]Database // the databases that have keys
	Libraries []string         // the code of the function libraries
	Modules   []string         // the module types that have data outside the values of keys
	Checksum  uint64           // computed from the contents, so it identifies even a file that stores none
	// Unverified is true if the file stores no checksum, so that damage inside a value is not detected.
	Unverified bool
	// AOFBase is true if the file is the base of an append-only file, and so lacks the writes since its rewrite.
	AOFBase bool
	// Shard is true if a node of a Redis Cluster wrote the file. Older servers do not record that.
	Shard bool
	End   int64 // the offset after the RDB data
	// Trailing is true if more than padding follows End. Redis ignores it.
	Trailing bool

	r         io.ReaderAt
	preamble  bool // the data begins the single append-only file of a Redis before 7.0
	version   int
	valkey    bool
	templates map[uint64][]text // the field names that hashes share, by id
}

// Database locates the keys of a database. Keys of other databases may lie between them.
type Database struct {
	Keys       int64
	Start, End int64
}

// Entry is a key with its value.
type Entry struct {
	DB      int
	Key     string
	Type    string // as the command TYPE replies
	Expires int64  // Unix ms, or NoExpiry
	Length  int64  // as STRLEN, LLEN, SCARD, HLEN, ZCARD or XLEN replies
	Size    int64  // the approximate memory that the key and its elements take in this process, in bytes
	Content int64  // the bytes of the elements, without scores, stream ids and the field names that stream entries share
	// FieldsExpire is true for a hash in which some field has an expiry time.
	FieldsExpire bool
	// Elements are those of [File.Walk], or nil if Size exceeds maxInline.
	Elements []string
	End      int64 // the offset after the entry
	// Defect is an [*Error] if the value is invalid, but its end is known. Only [Open] finds every defect.
	Defect error

	rdbType byte
	value   int64 // the offset of the value
	asOf    int64 // the asOf of [File.Scan], so that Walk leaves out the same expired hash fields
}

// NoExpiry is the expiry time of a key or field that does not expire.
const NoExpiry = -1

// maxInline is the size of the largest entry that includes its elements.
const maxInline = 512 << 10

// Observer follows [Open]. An error from it ends the pass.
type Observer struct {
	// Entry is called for each key.
	Entry func(*Entry) error
	// Partial is called about once per MiB, with the unfinished entry, if any, and the size of what has been read since
	// the last finished one.
	Partial func(e *Entry, size int64) error
}

// unknownSize stands for the size of a pipe or a gzip file, which is not known before its end.
const unknownSize = math.MaxInt64

// Open reads and checks the whole file, whose size is [math.MaxInt64] if it is not known. A defect is returned as an
// [*Error], unless it is confined to a value: see Entry.Defect.
func Open(ctx context.Context, r io.ReaderAt, size int64, o Observer) (*File, error) {
	f := &File{r: r, Databases: map[int]Database{}, templates: map[uint64][]text{}}
	if err := f.readHeader(); err != nil {
		return nil, err
	}

	d := f.decoder(headerLen, size)
	d.checking = true
	finished := d.offset
	d.progress = func() error { return cmp.Or(ctx.Err(), o.Partial(d.entry, d.offset-finished)) }
	for ctx.Err() == nil {
		e, ok := d.next()
		if !ok {
			break
		}
		db := f.Databases[e.DB]
		if db.Keys == 0 {
			db.Start = d.selected
		}
		f.Databases[e.DB] = Database{Keys: db.Keys + 1, Start: db.Start, End: e.End}
		finished = e.End
		d.err = o.Entry(e)
	}

	if err := cmp.Or(ctx.Err(), d.err); err != nil {
		return nil, err
	}
	if err := f.checkTrailer(ctx, d); err != nil {
		return nil, err
	}
	return f, nil
}

// otherFormats has the first bytes of files that are mistaken for RDB files.
var otherFormats = []struct {
	prefixes []string
	advice   string
}{
	{
		prefixes: []string{"\x1f\x8b", "\x28\xb5\x2f\xfd", "\xfd7zX", "BZh", "PK\x03\x04", "\x04\x22\x4d\x18"},
		advice:   "it is compressed: unpack it first, or into a pipe",
	},
	{prefixes: []string{"*", "#TS:", "file "}, advice: "it is an append-only file: " + AOFAdvice},
	{prefixes: []string{"PHBK"}, advice: `it is a backup of phonond: use "phononctl restore"`},
}

// AOFAdvice says how to import an append-only file. Without the option, Redis ignores the file and starts empty.
const AOFAdvice = `start "redis-server --appendonly yes --dir DIR" on a copy of the directory that contains ` +
	`appendonlydir or appendonly.aof, and import from that server`

func (f *File) readHeader() error {
	b := make([]byte, headerLen)
	n, err := f.r.ReadAt(b, 0)
	if err != nil && err != io.EOF {
		return err
	}
	header := string(b[:n])
	for _, other := range otherFormats {
		if slices.ContainsFunc(other.prefixes, func(p string) bool { return strings.HasPrefix(header, p) }) {
			return &Error{Offset: 0, Reason: other.advice}
		}
	}

	magic, newest := "REDIS", newestRedis
	f.valkey = strings.HasPrefix(header, "V")
	if f.valkey {
		magic, newest = "VALKEY", newestValkey
	}
	digits, ok := strings.CutPrefix(header, magic)
	version, err := strconv.ParseUint(digits, 10, 16)
	f.version = int(version)
	switch {
	case len(header) < headerLen && (ok || strings.HasPrefix(magic, header)):
		return &Error{Offset: int64(n), Reason: cutShort}
	case !ok || err != nil || version == 0:
		return &Error{Offset: 0, Reason: fmt.Sprintf("it is not an RDB file: it begins with %q", header)}
	case f.version > newest:
		return &Error{
			Offset: int64(len(magic)),
			Reason: fmt.Sprintf("RDB version %d is newer than %d, the last that this phononctl reads: upgrade it, or import from the running server",
				version, newest),
		}
	}
	return nil
}

// checkTrailer verifies the checksum, and classifies whatever follows it. d must be just past the opcode opEOF. The
// checksum covers all bytes before it; a server that has checksums turned off stores 0.
func (f *File) checkTrailer(ctx context.Context, d *decoder) error {
	end := d.offset
	var stored uint64
	if f.version >= checksumSince {
		stored = d.Uint(8)
		if d.err != nil {
			return d.err
		}
	}

	buf := make([]byte, min(1<<20, end))
	for at := int64(0); at < end; at += int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), end-at)]
		if n, err := f.r.ReadAt(buf, at); n < len(buf) || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		f.Checksum = rdb.Checksum(f.Checksum, buf)
	}
	f.Unverified = stored == 0
	if !f.Unverified && stored != f.Checksum {
		return &Error{
			Offset: end,
			Reason: fmt.Sprintf("the checksum is %016x, but that of the preceding bytes is %016x: the file is damaged",
				stored, f.Checksum),
		}
	}

	f.End = d.offset
	rest, err := io.ReadAll(io.LimitReader(d.in, maxPadding+1))
	text := bytes.Trim(rest, "\x00 \t\r\n")
	// "redis-cli --rdb -" leaves the delimiter of a diskless transfer.
	eofMark := len(text) == eofMarkLen && len(bytes.Trim(text, "0123456789abcdef")) == 0
	f.Trailing = len(rest) > maxPadding || len(text) > 0 && !eofMark
	f.AOFBase = f.AOFBase || f.preamble && f.Trailing
	return err
}

// Scan calls visit for the keys of a database, until it returns false. It begins at from, which is the database's
// Start or the End of one of its entries. Hash fields that have expired at the Unix time asOf, in ms, are left out.
func (f *File) Scan(db int, from, asOf int64, visit func(*Entry) bool) error {
	end := f.Databases[db].End
	d := f.decoder(from, end)
	d.db = db
	d.asOf = asOf
	for d.offset < end {
		e, ok := d.next()
		if !ok || e.DB == db && !visit(e) {
			break
		}
	}
	return d.err
}

// Walk calls visit for each element of a value, until it returns an error. A string has one element. A hash has
// its fields and values in turn, a sorted set its members and scores, and a stream the id, fields and values of
// each entry. Other types have none.
func (f *File) Walk(e *Entry, visit func(string) error) error {
	d := f.decoder(e.value, e.End)
	d.entry = &Entry{Key: e.Key}
	d.db = e.DB
	d.asOf = e.asOf
	d.visit = visit
	d.readValue(e.rdbType)
	return d.err
}

// DumpLen returns the length of the result of [File.Dump].
func (e *Entry) DumpLen() int64 { return 1 + e.End - e.value + rdb.TrailerLen }

// Dump returns a value in the format of DUMP, as the file encodes it.
func (f *File) Dump(e *Entry) ([]byte, error) {
	w := rdb.Writer{B: make([]byte, e.DumpLen()-rdb.TrailerLen, e.DumpLen())}
	w.B[0] = e.rdbType
	if n, err := f.r.ReadAt(w.B[1:], e.value); n < len(w.B)-1 {
		return nil, err
	}
	return w.Seal(uint16(f.version)), nil
}

// The opcodes of the records between keys.
const (
	opTemplate      = 242
	opKeyMeta       = 243 // in Valkey: a slot import
	opSlotInfo      = 244
	opFunctionPreGA = 246
	opModuleAux     = 247
	opIdle          = 248
	opFrequency     = 249
	opAux           = 250
	opResizeDB      = 251
	opExpireMs      = 252
	opExpire        = 253
	opSelectDB      = 254
	opEOF           = 255
)

// next returns the next entry. It returns false after the last one, and after an error.
func (d *decoder) next() (*Entry, bool) {
	expires := int64(NoExpiry)
	d.entry = nil
	for d.err == nil {
		d.mark = d.offset
		switch op := d.byte(); {
		case d.err != nil, op == opEOF:
			return nil, false
		case op == opExpireMs:
			expires = int64(d.Uint(8))
		case op == opExpire:
			expires = int64(int32(d.Uint(4))) * 1000
		case op == opSelectDB:
			d.selected = d.mark
			db := d.Number()
			d.db = int(db)
			if db > math.MaxInt32 {
				d.fail("invalid database number %d", db)
			}
		case op >= opTemplate:
			d.readRecord(op)
		default:
			e := d.readEntry(op, expires)
			return e, d.err == nil
		}
	}
	return nil, false
}

// readRecord reads a record that does not affect the next key. Only the first pass stores what it finds.
func (d *decoder) readRecord(op byte) {
	switch op {
	case opResizeDB:
		d.skipLengths(2)
	case opSlotInfo:
		d.skipLengths(3)
		if d.checking {
			d.f.Shard = true
		}
	case opIdle:
		d.skipLengths(1)
	case opFrequency:
		d.byte()
	case opAux:
		d.readAux()
	case rdb.Function:
		code := d.Text()
		if d.checking {
			d.f.Libraries = append(d.f.Libraries, code)
		}
	case opFunctionPreGA:
		d.fail("a function has the format of a release candidate of Redis 7.0: import from the running server")
	case opModuleAux:
		// A module id is a name of 9 characters, followed by a version of 10 bits.
		d.noteModule(moduleName(d.Number()>>10, 9))
		d.skipModuleData()
	case opKeyMeta:
		if d.f.valkey {
			d.fail("the file was saved during a slot migration, and has only some keys of those slots: save it again afterwards")
		}
		for n := d.Count(); n > 0 && d.err == nil; n-- {
			d.noteModule(moduleName(d.Uint(4)>>8, 4)) // the top 24 bits are a name of 4 characters
			d.skipModuleData()
		}
	case opTemplate:
		if d.f.valkey {
			d.fail("unknown opcode %d", op)
		}
		d.readTemplate()
	}
}

// readAux reads a name and a value that describe the file.
func (d *decoder) readAux() {
	const longest = 32
	name := d.textUpTo(longest).s
	value := d.textUpTo(longest).s
	switch {
	case !d.checking:
	case name == "aof-base":
		d.f.AOFBase = value == "1"
	case name == "aof-preamble":
		d.f.preamble = value == "1"
	case name == "slot-info": // Valkey's form of opSlotInfo
		d.f.Shard = true
	}
}

// readTemplate reads the field names that several hashes share.
func (d *decoder) readTemplate() {
	id := d.Number()
	var fields []text
	for n := d.Count(); n > 0 && d.err == nil; n-- {
		fields = append(fields, d.textUpTo(math.MaxInt64))
	}
	if _, twice := d.f.templates[id]; d.checking && twice {
		d.fail("hash template %d occurs twice", id)
	} else if d.checking {
		d.f.templates[id] = fields
	}
}

// maxModules bounds File.Modules, which is only shown to the user.
const maxModules = 32

func (d *decoder) noteModule(name string) {
	if d.checking && len(d.f.Modules) < maxModules && !slices.Contains(d.f.Modules, name) {
		d.f.Modules = append(d.f.Modules, name)
	}
}
