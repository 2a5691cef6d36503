package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// EntryVersion is the format version that [Entry.Append] writes: see docs/formats.md.
const EntryVersion = 1

// ErrEntry is returned when a log entry is corrupt or was written by a newer release. The replica must stop:
// skipping the entry would make its state diverge.
var ErrEntry = errors.New("fsm: log entry not understood")

// Entry is the payload of a Raft log entry: a batch of requests, and the leader's clocks.
type Entry struct {
	Epoch uint64 // the group's epoch when the leader proposed the entry
	Term  uint64 // the Raft term in which the leader proposed it
	Stamp int64  // cluster clock at proposal, in ms
	Wall  int64  // wall time at proposal, in Unix ms
	// CheckIndex and CheckDigest are the index of an earlier entry and the leader's digest after it. A replica
	// with a different digest has diverged. CheckIndex 0 skips the check.
	CheckIndex  uint64
	CheckDigest uint64
	Requests    []Request
}

// RequestKind determines how a request is executed.
type RequestKind byte

const (
	// Run executes calls in order.
	Run RequestKind = 1
	// RegisterProposer registers a proposer id. Requests from unregistered proposers are not executed.
	RegisterProposer RequestKind = 2
	// Exec executes calls in order as a transaction: waiters are served only after the last call.
	Exec RequestKind = 3
	// Effects carries the writes of calls that include scripts, which the leader has executed speculatively on
	// a fork. The machine applies the writes, and returns the leader's replies. Reads lists the keys that were
	// read; if they cannot all be listed, the leader sets StateVersion.
	Effects RequestKind = 4
	// Wait executes one blocking call. If the call cannot be served yet, a later request in the same entry may
	// still unblock it. The machine forgets it after the entry: the leader keeps the call, and adds it to each
	// entry that may serve it.
	Wait RequestKind = 5
	// FromLeader executes calls that the leader issues itself, such as expiring a session. They have no request
	// id and are not deduplicated. The leader observes their effect in the state.
	FromLeader RequestKind = 6
	// Chunk is a fragment of a large request, which is executed once its last chunk is applied. Release 0.2.0
	// does not support it.
	Chunk RequestKind = 7
)

// Request is a batch of calls from one connection. Its id (ProposerID, Seq) makes retries idempotent: the
// machine executes a request once, and answers duplicates with the cached replies.
type Request struct {
	Kind       RequestKind
	ProposerID uint64               // identifies one node process; blocking (Wait) requests use a second id
	Seq        uint64               // the proposer's sequence number, starting at 1
	Acked      uint64               // the proposer has received the replies to all requests with a lower Seq
	Node       string               // for RegisterProposer: the node id
	Reads      []command.KeyVersion // if one of these keys has changed, the request is not applied
	Calls      []command.Call
	// StateVersion is for Effects. If nonzero, the request is applied only if it equals [Position.StateVersion].
	// It is used when a script's read set cannot be listed key by key.
	StateVersion uint64
	// Replies holds, for an Effects request, the replies that the leader computed.
	Replies []resp.Value
	// Done replaces Acked in Wait requests: it acknowledges earlier blocking calls individually, by Seq. With a
	// cumulative Acked, one call that blocks for hours would keep the replies of all later calls cached.
	Done []uint64

	chunk requestChunk // for Chunk requests: the fragment; all other fields but the id are unset
}

// Append appends the entry's bytes to b.
func (e *Entry) Append(b []byte) []byte {
	b = e.appendHeader(b, len(e.Requests))
	for i := range e.Requests {
		b = e.Requests[i].Append(b)
	}
	return b
}

// AppendEncoded appends the bytes of an entry whose requests are already encoded. It ignores
// e.Requests.
func (e *Entry) AppendEncoded(b []byte, requests ...[]byte) []byte {
	b = e.appendHeader(b, len(requests))
	for _, r := range requests {
		b = append(b, r...)
	}
	return b
}

func (e *Entry) appendHeader(b []byte, requests int) []byte {
	b = append(b, EntryVersion)
	b = binary.AppendUvarint(b, e.Epoch)
	b = binary.AppendUvarint(b, e.Term)
	b = binary.AppendVarint(b, e.Stamp)
	b = binary.AppendVarint(b, e.Wall)
	b = binary.AppendUvarint(b, e.CheckIndex)
	b = binary.BigEndian.AppendUint64(b, e.CheckDigest)
	return binary.AppendUvarint(b, uint64(requests))
}

// Append appends the request's bytes to b. Nodes forward requests in this form.
func (r *Request) Append(b []byte) []byte {
	b = append(b, byte(r.Kind))
	b = binary.BigEndian.AppendUint64(b, r.ProposerID)
	b = binary.AppendUvarint(b, r.Seq)
	b = binary.AppendUvarint(b, r.Acked)
	if r.Kind == RegisterProposer {
		return appendString(b, r.Node)
	}
	if r.Kind == Chunk {
		return r.chunk.append(b)
	}
	b = binary.AppendUvarint(b, uint64(len(r.Reads)))
	for _, rv := range r.Reads {
		b = binary.AppendUvarint(b, uint64(rv.DB))
		b = appendString(b, rv.Key)
		b = binary.AppendUvarint(b, rv.Version)
	}
	b = AppendCalls(b, r.Calls)
	switch r.Kind {
	case Effects:
		b = binary.AppendUvarint(b, r.StateVersion)
		b = binary.AppendUvarint(b, uint64(len(r.Replies)))
		for _, v := range r.Replies {
			b = v.AppendBinary(b)
		}
	case Wait:
		b = binary.AppendUvarint(b, uint64(len(r.Done)))
		for _, seq := range r.Done {
			b = binary.AppendUvarint(b, seq)
		}
	}
	return b
}

// clientBit is set in the database number of a call that carries its client's address and name.
const clientBit = Databases

// AppendCalls appends the bytes of calls to b.
func AppendCalls(b []byte, calls []command.Call) []byte {
	b = binary.AppendUvarint(b, uint64(len(calls)))
	for _, c := range calls {
		if c.Client != nil {
			b = binary.AppendUvarint(b, uint64(c.DB)|clientBit)
			b = appendString(b, *c.Client)
		} else {
			b = binary.AppendUvarint(b, uint64(c.DB))
		}
		b = binary.AppendUvarint(b, uint64(len(c.Args)))
		for _, a := range c.Args {
			b = appendString(b, a)
		}
	}
	return b
}

func appendString[T string | []byte](b []byte, s T) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// DecodeEntry decodes the bytes of [Entry.Append]. The arguments share b's memory. The error wraps
// [ErrEntry].
func DecodeEntry(b []byte) (*Entry, error) {
	d := decoder{b: b}
	if v := d.byte(); d.err == nil && v != EntryVersion {
		return nil, fmt.Errorf("%w: unsupported format version %d, want %d", ErrEntry, v, EntryVersion)
	}
	e := &Entry{
		Epoch: d.uvarint(), Term: d.uvarint(), Stamp: d.varint(), Wall: d.varint(),
		CheckIndex: d.uvarint(), CheckDigest: d.uint64(),
	}
	e.Requests = decodeSlice(&d, minRequest, (*decoder).request)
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
	n := d.count(least)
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
	if n >= Databases {
		d.fail("database %d out of range", n)
		return 0
	}
	return int(n)
}

func (d *decoder) request(r *Request) {
	r.Kind = RequestKind(d.byte())
	r.ProposerID, r.Seq, r.Acked = d.uint64(), d.uvarint(), d.uvarint()
	switch r.Kind {
	case RegisterProposer:
		r.Node = string(d.bytes())
	case Chunk:
		d.chunk(&r.chunk)
	case Run, Exec, Effects, Wait, FromLeader:
		r.Reads = decodeSlice(d, minReadVersion, (*decoder).readVersion)
		r.Calls = d.calls()
	default:
		d.fail("unknown request kind %d", r.Kind)
	}
	switch r.Kind {
	case Effects:
		r.StateVersion = d.uvarint()
		r.Replies = decodeSlice(d, minReply, (*decoder).reply)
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
	*v, d.b = reply, rest
}

func (d *decoder) number(n *uint64) { *n = d.uvarint() }

func (d *decoder) readVersion(r *command.KeyVersion) {
	*r = command.KeyVersion{DB: d.db(), Key: d.bytes(), Version: d.uvarint()}
}

func (d *decoder) calls() []command.Call { return decodeSlice(d, minCall, (*decoder).call) }

func (d *decoder) call(c *command.Call) {
	db := d.uvarint()
	if db&clientBit != 0 {
		c.Client = new(string(d.bytes()))
	}
	c.DB, c.Args = d.database(db&^clientBit), d.strings()
}

// strings reads the arguments of a call. Short argument lists are carved from a shared slab.
func (d *decoder) strings() [][]byte {
	n := d.count(minString)
	if n > maxPrealloc {
		args := make([][]byte, 0, maxPrealloc)
		for len(args) < n && d.err == nil {
			args = append(args, d.bytes())
		}
		return args
	}
	if len(d.args) < n {
		d.args = make([][]byte, max(n, 64))
	}
	args := d.args[:n:n]
	d.args = d.args[n:]
	for i := range args {
		args[i] = d.bytes()
	}
	return args
}
