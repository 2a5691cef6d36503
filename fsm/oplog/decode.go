package oplog

import (
	"encoding/binary"
	"fmt"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// DecodeEntry decodes the bytes of [Entry.Append]. The arguments share b's memory. The error wraps
// [ErrEntry].
func DecodeEntry(b []byte) (*Entry, error) { return (&decoder{b: b}).entry() }

func (d *decoder) entry() (*Entry, error) {
	version := d.byte()
	if d.err == nil && (version < plainVersion || version > EntryVersion) {
		return nil, fmt.Errorf("%w: unsupported format version %d, want at most %d", ErrEntry, version, EntryVersion)
	}
	e := &Entry{
		Epoch:       d.uvarint(),
		Term:        d.uvarint(),
		Stamp:       d.varint(),
		Wall:        d.varint(),
		CheckIndex:  d.uvarint(),
		CheckDigest: d.uint64(),
	}
	if version == EntryVersion {
		e.Allowance = Allowance{Limit: d.varint(), Room: d.varint(), Reserve: d.varint()}
		if e.Allowance.Reserve <= 0 {
			d.fail("an allowance without a reserve")
		}
	}
	e.Requests = decodeSlice(d, minRequest, (*decoder).request)
	if d.err == nil && len(d.b) > 0 {
		d.fail("%d trailing bytes", len(d.b))
	}
	if d.err != nil {
		return nil, d.err
	}
	return e, nil
}

// DecodeRequest decodes the bytes of [Request.Append], and returns the bytes that follow them. The
// arguments share b's memory.
func DecodeRequest(b []byte) (Request, []byte, error) {
	d := decoder{b: b}
	var r Request
	d.request(&r)
	return r, d.b, d.err
}

// DecodeCalls decodes the bytes of [AppendCalls], and returns the bytes that follow them. The
// arguments share b's memory. Spec is not set.
func DecodeCalls(b []byte) ([]command.Call, []byte, error) {
	d := decoder{b: b}
	calls := d.calls()
	return calls, d.b, d.err
}

// decoder reads from b and remembers the first error.
type decoder struct {
	b    []byte
	err  error
	args [][]byte // preallocated buffer from which argument slices are cut
	// reused supplies the calls, arguments and signatures, as far as they fit. It may be nil.
	reused *Decoder
}

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s", ErrEntry, fmt.Sprintf(format, args...))
	}
	d.b = nil
}

func (d *decoder) byte() byte {
	if len(d.b) == 0 {
		d.fail("unexpected end of data")
		return 0
	}
	c := d.b[0]
	d.b = d.b[1:]
	return c
}

func (d *decoder) uvarint() uint64 {
	n, used := binary.Uvarint(d.b)
	if used <= 0 {
		d.fail("invalid varint")
		return 0
	}
	d.b = d.b[used:]
	return n
}

func (d *decoder) varint() int64 {
	n, used := binary.Varint(d.b)
	if used <= 0 {
		d.fail("invalid varint")
		return 0
	}
	d.b = d.b[used:]
	return n
}

func (d *decoder) uint64() uint64 {
	if len(d.b) < 8 {
		d.fail("unexpected end of data")
		return 0
	}
	n := binary.BigEndian.Uint64(d.b)
	d.b = d.b[8:]
	return n
}

// Minimum sizes in bytes of encoded elements. A count is rejected if that many elements cannot fit
// into the remaining bytes.
const (
	minRequest     = 12 // size of a RegisterProposer request with an empty node id
	minReadVersion = 3
	minCall        = 2 // size of a call without arguments
	minString      = 1
	minReply       = 1
	minNumber      = 1
)

// maxPrealloc limits the elements allocated up front for a decoded count. Longer slices grow as elements are
// decoded, so a corrupt count cannot cause a huge allocation.
const maxPrealloc = 1024

// count reads the number of elements that follow. least is the minimum size of an element in bytes.
func (d *decoder) count(least int) int {
	n, left := d.uvarint(), uint64(len(d.b))
	if n > left || n*uint64(least) > left {
		d.fail("count %d exceeds the remaining %d bytes", n, len(d.b))
		return 0
	}
	return int(n)
}

// decodeSlice reads a count and that many elements. It returns nil if the count is 0.
func decodeSlice[T any](d *decoder, least int, read func(*decoder, *T)) []T {
	return decodeElements(d, d.count(least), read)
}

func decodeElements[T any](d *decoder, n int, read func(*decoder, *T)) []T {
	if n == 0 {
		return nil
	}
	all := make([]T, min(n, maxPrealloc))
	for i := 0; i < n && d.err == nil; i++ {
		if i == len(all) {
			all = append(all, make([]T, min(n-i, 3*i))...)
		}
		read(d, &all[i])
	}
	return all
}

func (d *decoder) bytes() []byte {
	n := d.count(1)
	s := d.b[:n:n]
	d.b = d.b[n:]
	return s
}

func (d *decoder) db() int { return d.database(d.uvarint()) }

func (d *decoder) database(n uint64) int {
	if n >= command.Databases {
		d.fail("database %d out of range", n)
		return 0
	}
	return int(n)
}

func (d *decoder) request(r *Request) {
	r.Kind = RequestKind(d.byte())
	r.ProposerID = d.uint64()
	r.Seq = d.uvarint()
	r.Acked = d.uvarint()
	switch r.Kind {
	case RegisterProposer:
		r.Node = string(d.bytes())
	case Chunk:
		d.chunk(&r.Fragment)
	case Run, Exec, Effects, Wait, FromLeader, Acknowledge:
		r.Reads = decodeSlice(d, minReadVersion, (*decoder).readVersion)
		r.Calls = d.calls()
	default:
		d.fail("unknown request kind %d", r.Kind)
	}
	switch r.Kind {
	case Effects:
		r.StateVersion = d.uvarint()
		r.Replies = decodeSlice(d, minReply, (*decoder).reply)
	case Acknowledge:
		r.Done = decodeSlice(d, minNumber, (*decoder).number)
	case Wait:
		r.Done = decodeSlice(d, minNumber, (*decoder).number)
		if d.err == nil && len(r.Calls) != 1 {
			d.fail("Wait request has %d calls, want 1", len(r.Calls))
		}
	}
}

func (d *decoder) reply(v *resp.Value) {
	reply, rest, err := resp.DecodeBinary(d.b)
	if err != nil {
		d.fail("malformed reply")
		return
	}
	*v = reply
	d.b = rest
}

func (d *decoder) number(n *uint64) { *n = d.uvarint() }

func (d *decoder) readVersion(r *command.KeyVersion) {
	*r = command.KeyVersion{DB: d.db(), Key: d.bytes(), Version: d.uvarint()}
}

func (d *decoder) calls() []command.Call {
	n := d.count(minCall)
	calls := d.reused.takeCalls(n)
	if calls == nil {
		return decodeElements(d, n, (*decoder).call)
	}
	for i := range calls {
		d.call(&calls[i])
	}
	return calls
}

func (d *decoder) call(c *command.Call) {
	db := d.uvarint()
	if db&clientBit != 0 {
		c.Client = d.reused.signature(d.bytes())
	}
	c.DB = d.database(db &^ clientBit)
	c.Args = d.strings()
}

// strings reads the arguments of a call. Short argument lists are carved from a shared slab.
func (d *decoder) strings() [][]byte {
	n := d.count(minString)
	args := d.reused.takeArgs(n)
	if args == nil && n > maxPrealloc {
		args = make([][]byte, 0, maxPrealloc)
		for len(args) < n && d.err == nil {
			args = append(args, d.bytes())
		}
		return args
	}
	if args == nil {
		if len(d.args) < n {
			d.args = make([][]byte, max(n, min(64, len(d.b)/minString)))
		}
		args, d.args = d.args[:n:n], d.args[n:]
	}
	for i := range args {
		args[i] = d.bytes()
	}
	return args
}
