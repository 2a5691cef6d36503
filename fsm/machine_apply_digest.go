package fsm

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// digest is a rolling hash of the effects of all applied entries. Replicas that have applied the same entries
// have the same digest, so a mismatch means that a replica has diverged.
type digest struct {
	sum uint64 // hash value after the last applied entry
	// skipLongStrings is set while a chunked request runs. Such a request may modify a long string many times,
	// and rehashing it each time would take seconds. Only its length is hashed instead; the calls, which are
	// hashed too, determine its content.
	skipLongStrings bool
	h               *xxhash.Digest
	buf             []byte
}

func newDigest() digest { return digest{h: xxhash.New()} }

// Type tags that prefix each element of the digest, so that elements of different kinds never hash alike.
const (
	digestEntry byte = iota
	digestStored
	digestDeleted
	digestFlushed
	digestReply
	digestRequest
	digestScript
	digestScriptsFlushed
	digestCall
	digestSwapped
	digestSession
	digestAudit
	digestReceipts
	digestDraining
)

// begin starts hashing a log entry.
func (d *digest) begin(index, term uint64, clock, wall int64) {
	d.h.Reset()
	d.buf = append(d.buf[:0], digestEntry)
	d.buf = binary.BigEndian.AppendUint64(d.buf, d.sum)
	d.buf = binary.BigEndian.AppendUint64(d.buf, index)
	d.buf = binary.BigEndian.AppendUint64(d.buf, term)
	d.buf = binary.BigEndian.AppendUint64(d.buf, uint64(clock))
	d.buf = binary.BigEndian.AppendUint64(d.buf, uint64(wall))
}

// end finishes hashing a log entry.
func (d *digest) end() {
	d.h.Write(d.buf)
	d.sum = d.h.Sum64()
}

// spillAt is the length at which the buffer is hashed and emptied.
const spillAt = 4096

// spill hashes the buffer if it is full.
func (d *digest) spill() {
	if len(d.buf) > spillAt {
		d.flush()
	}
}

func (d *digest) flush() {
	d.h.Write(d.buf)
	d.buf = d.buf[:0]
}

func (d *digest) string(s string) {
	d.buf = binary.AppendUvarint(d.buf, uint64(len(s)))
	if len(s) > spillAt {
		d.flush()
		d.h.WriteString(s)
		return
	}
	d.buf = append(d.buf, s...)
	d.spill()
}

// hashedTail is how much of a long string's end is hashed, with its length. Hashing all of it would make APPEND or
// EXPIRE pay for its size. The calls, which are hashed too, determine the rest.
const hashedTail = 256

// stored adds a key that a command has stored. wholeStrings makes it hash all of a long string.
func (d *digest) stored(db int, key string, e *record, wholeStrings bool) {
	d.buf = append(d.buf, digestStored, byte(db), byte(e.Kind()))
	d.string(key)
	d.buf = binary.BigEndian.AppendUint64(d.buf, uint64(e.expiry()))
	d.buf = binary.BigEndian.AppendUint64(d.buf, e.revision.version())
	d.buf = binary.BigEndian.AppendUint64(d.buf, e.token)
	switch {
	case !e.IsString():
		d.buf = binary.AppendUvarint(d.buf, uint64(e.Object().Len()))
	case d.skipLongStrings && e.StrLen() > spillAt:
		d.buf = binary.AppendUvarint(d.buf, uint64(e.StrLen()))
	case !wholeStrings && e.StrLen() > spillAt:
		d.number(uint64(e.StrLen()))
		d.string(e.Substr(e.StrLen()-hashedTail, e.StrLen()))
	default:
		d.string(e.Str())
	}
	if e.lock() != nil {
		d.lock(e.lock())
	}
	if e.plain() != nil {
		d.plainLock(e.plain())
	}
	d.spill()
}

func (d *digest) number(n uint64) { d.buf = binary.AppendUvarint(d.buf, n) }

func (d *digest) deleted(db int, key string) {
	d.buf = append(d.buf, digestDeleted, byte(db))
	d.string(key)
	d.spill()
}

func (d *digest) flushed(db int) { d.buf = append(d.buf, digestFlushed, byte(db)) }

func (d *digest) swapped(a, b int) { d.buf = append(d.buf, digestSwapped, byte(a), byte(b)) }

// reply adds the reply of a write command to the digest. The contents of collections are not hashed on each
// change, so replies are how a divergence in them is detected.
func (d *digest) reply(v resp.Value) {
	d.buf = v.AppendBinaryParts(append(d.buf, digestReply), d)
	d.spill()
}

// Take implements [resp.Sink], so that a long reply is hashed without a copy of its whole.
func (d *digest) Take(b []byte) []byte {
	d.h.Write(b)
	return b[:0]
}

func (d *digest) request(r *oplog.Request, s Status) {
	d.buf = append(d.buf, digestRequest, byte(s))
	d.buf = binary.BigEndian.AppendUint64(d.buf, r.ProposerID)
	d.buf = binary.AppendUvarint(d.buf, r.Seq)
}

func (d *digest) scriptLoaded(sha string) {
	d.buf = append(d.buf, digestScript)
	d.string(sha)
}

func (d *digest) scriptsFlushed() { d.buf = append(d.buf, digestScriptsFlushed) }

// call hashes a logged call, so that replicas with different logs get different digests immediately, even if
// their states look alike.
func (d *digest) call(c *command.Call) {
	d.buf = append(d.buf, digestCall, byte(c.DB))
	d.buf = binary.AppendUvarint(d.buf, uint64(len(c.Args)))
	for _, a := range c.Args {
		d.string(unsafeString(a))
	}
}

// canonical returns a reply with only the first word of each error, so that errors can be reworded. Whatever replicas
// must agree on, such as the digest or where a request stops, may depend on a reply only through this form.
func (m *machine) canonical(reply resp.Value) resp.Value {
	if m.legacyHashesErrorTexts() {
		return errtext.Released(reply)
	}
	return errtext.Prefixes(reply)
}
