package fsm

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/rdb"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var dumpCommands = group("generic",
	read("dump", 2, 1, dumpCmd, "key", "Returns a serialized value that RESTORE accepts.").since("2.6.0").complexity("O(N)"),
	write("restore", -4, 1, restoreCmd, "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
		"Creates a key from the output of DUMP, from phonond or Redis 7.0.").
		flags(command.DenyOOM).level(restoreLevel).since("2.6.0").noOp(restoreNoOp).access("OW update").categories("keyspace", "dangerous").complexity("O(N)"),
)

// DumpVersion is the format version of DUMP payloads: see docs/formats.md.
const DumpVersion = 1

// dumpTrailer is the length of the checksum at the end of a dump.
const dumpTrailer = 8

var (
	errDumpChecksum = resp.Err("ERR DUMP payload version or checksum are wrong")
	errDumpFormat   = resp.Err("ERR Bad data format")
	errBusyKey      = resp.Err("BUSYKEY Target key name already exists.")
)

func dumpCmd(v *view, args [][]byte) resp.Value {
	e := v.find(args[1])
	if e == nil {
		return resp.Null
	}
	return resp.Str(string(appendDump(e)))
}

// appendDump returns the DUMP payload of a record: version, kind, the value in snapshot encoding, and checksum.
// Streams use Redis's RDB format instead.
func appendDump(v *record) []byte {
	if s, ok := v.obj().(stream); ok {
		return appendStreamDump(s)
	}
	var b bytes.Buffer
	b.Grow(len(v.str()) + 2 + binary.MaxVarintLen64 + dumpTrailer) // all of a string's payload
	e := newEncoder(&b)
	e.byte(DumpVersion)
	e.byte(byte(v.kind()))
	if v.isString() {
		e.string(v.str())
	} else {
		e.uvarint(uint64(v.obj().len()))
		v.obj().encode(e)
	}
	e.close() // writing to a buffer never fails
	return b.Bytes()
}

// parseDump decodes a DUMP payload from Redis or from any phonond cluster, whose element order may differ.
// Rejecting invalid input costs time and memory linear in its length.
func parseDump(b []byte, h hasher) (e record, errReply resp.Value) {
	if isRedisDump(b) {
		var err error
		if e, err = parseRedisDump(b, h); err != nil {
			return record{}, errDumpFormat
		}
		return e, errReply
	}
	n := len(b) - dumpTrailer
	if n < 2 || b[0] != DumpVersion || binary.BigEndian.Uint64(b[n:]) != xxhash.Sum64(b[:n]) {
		return e, errDumpChecksum
	}
	d := newBytesReader(b[1:n])
	e.value = d.dumpedValue(kind(d.byte()), h)
	if rest := d.peek(1); d.err != nil || len(rest) > 0 || len(e.str()) > max(MaxString, len(b)) {
		return record{}, errDumpFormat
	}
	return e, errReply
}

// dumpedValue reads a value, whose elements may have any order.
func (d *snapshotReader) dumpedValue(k kind, h hasher) (v value) {
	if k == kindString {
		return textValue(d.string())
	}
	if o := d.dumpedObject(k, h); o != nil {
		v = objectValue(o)
	}
	return v
}

// dumpedObject reads the elements of a value, in any order.
func (d *snapshotReader) dumpedObject(k kind, h hasher) object {
	n := d.count()
	switch k {
	case kindStream:
		return decodeStream(d, n)
	case kindList:
		if n > 0 && d.err == nil {
			return decodeList(d, n)
		}
	case kindSet:
		s := newSet(h)
		return d.elements(n, s, func() bool { return s.add(d.string()) })
	case kindHash:
		m := newHash(h)
		return d.elements(n, m, func() bool {
			field := d.string()
			return m.set(field, d.string())
		})
	case kindZSet:
		z := newZSet(h)
		return d.elements(n, z, func() bool {
			name, score := d.string(), math.Float64frombits(d.uint64())
			_, twice := z.score([]byte(name))
			if twice || math.IsNaN(score) {
				return false
			}
			z.set(name, score)
			return true
		})
	}
	d.failf("invalid value: kind %d with %d elements", k, n)
	return nil
}

// elements calls load n times to fill o, and returns o. n must be at least 1. load returns false for an invalid
// element.
func (d *snapshotReader) elements(n uint64, o object, load func() bool) object {
	for i := uint64(0); (i < n || n == 0) && d.err == nil; i++ {
		if n == 0 || !load() {
			d.failf("element %d of %d is invalid", i, n)
		}
	}
	return o
}

// restoreLevel returns the feature level that a RESTORE call requires: the first release does not support
// streams.
func restoreLevel(args [][]byte) int {
	if restoresStream(args) {
		return command.LevelVersionGated
	}
	return 0
}

// restoresStream reports whether the payload of a RESTORE call is a stream.
func restoresStream(args [][]byte) bool {
	if len(args) < 4 || len(args[3]) < 2 {
		return false
	}
	switch dump := args[3]; dump[0] {
	case rdb.Stream1, rdb.Stream2, rdb.Stream3:
		return true
	case DumpVersion:
		return kind(dump[1]) == kindStream
	}
	return false
}

// restoreOptions are the options of RESTORE. IDLETIME and FREQ are accepted and ignored.
type restoreOptions struct{ replace, absolute bool }

func parseRestoreOptions(args [][]byte) (o restoreOptions, errReply resp.Value) {
	idle, freq := false, false
	for i := 0; i < len(args); i++ {
		switch a, left := args[i], len(args)-1-i; {
		case setFlag(a, toggle{"REPLACE", &o.replace}, toggle{"ABSTTL", &o.absolute}):
		case is(a, "IDLETIME") && left >= 1 && !freq:
			idle = true
			i++
			errReply = checkBetween(args[i], math.MaxInt64, "ERR Invalid IDLETIME value, must be >= 0")
		case is(a, "FREQ") && left >= 1 && !idle:
			freq = true
			i++
			errReply = checkBetween(args[i], 255, "ERR Invalid FREQ value, must be >= 0 and <= 255")
		default:
			errReply = resp.ErrSyntax
		}
		if errReply.IsError() {
			return o, errReply
		}
	}
	return o, errReply
}

// checkBetween returns an error reply unless arg is an integer in [0, greatest]. text is the error message for
// an integer outside that range.
func checkBetween(arg []byte, greatest int64, text string) (errReply resp.Value) {
	switch n, ok := parseInt(arg); {
	case !ok:
		return resp.ErrNotInteger
	case n < 0 || n > greatest:
		return resp.Err(text)
	}
	return errReply
}

func restoreCmd(t *txn, args [][]byte) resp.Value {
	if reply, ok := restoreNoOp(&t.view, args); ok {
		return reply
	}
	ttl, _ := parseInt(args[2])
	e, errReply := parseDump(args[3], t.hasher())
	if errReply.IsError() {
		return errReply
	}
	o, _ := parseRestoreOptions(args[4:])
	replaced := t.deleteIn(t.db, args[1]) // delete it first, so that the new key gets its own token
	at, passed := expiry(0), false
	switch {
	case ttl == 0:
	case o.absolute:
		at, passed = t.expiryOf(ttl)
	case ttl > math.MaxInt64-max(t.now(), t.wallNow()):
		passed = true // in Redis, now + ttl overflows to a time in the past
	default:
		at = expiresAt(t.now() + ttl)
	}
	switch {
	case !passed:
		e.setExpiry(at)
		t.putIn(t.db, args[1], e)
		t.notify(EventGeneric, "restore", args[1])
	case replaced:
		t.notify(EventGeneric, "del", args[1])
	}
	return resp.OK
}

// restoreNoOp replies to a RESTORE that fails regardless of its payload.
func restoreNoOp(v *view, args [][]byte) (reply resp.Value, ok bool) {
	o, errReply := parseRestoreOptions(args[4:])
	switch {
	case errReply.IsError():
		return errReply, true
	case !o.replace && v.find(args[1]) != nil:
		return errBusyKey, true
	}
	switch ttl, ok := parseInt(args[2]); {
	case !ok:
		return resp.ErrNotInteger, true
	case ttl < 0:
		return resp.Err("ERR Invalid TTL value, must be >= 0"), true
	}
	return reply, false
}
