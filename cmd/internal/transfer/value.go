package transfer

import (
	"encoding/binary"
	"maps"
	"math"
	"strconv"
	"time"

	"phonond/fsm/rdb"
	"phonond/fsm/streamid"
	"phonond/redisproto/externalredis"
)

// value is the value of a key.
type value struct {
	kind string // the reply of TYPE, otherType or noSuchKey; empty: the key does not exist
	// For a hash: field, value, ...; for a sorted set: member, score, ...; for a stream: the texts of its entries.
	elems []string
	ttl   int64     // time to live in ms; -1 if the key does not expire
	at    time.Time // when the reply with ttl arrived
	late  int64     // how stale ttl may have been when it arrived, in ms
	// expires is the Unix time in ms at which a key of a file expires, or 0. It is exact, unlike ttl.
	expires int64
	// dumped is a stream's DUMP payload. Unlike elems, it includes the consumer groups.
	dumped string
}

// deadline returns the Unix time in ms at which a value with a TTL expires in the target, whose time is now.
func (v value) deadline(now time.Time) int64 {
	if v.expires != 0 {
		return v.expires
	}
	return now.UnixMilli() + remaining(v.ttl, v.at)
}

// rdbTypes gives the RDB type to use for each target. Every Redis version reads the redis encoding; phonond
// reads what Redis 7.0 writes.
var rdbTypes = map[string]struct{ redis, phonond byte }{
	"string": {rdb.String, rdb.String},
	"list":   {rdb.List, rdb.Quicklist},
	"set":    {rdb.Set, rdb.Set},
	"hash":   {rdb.Hash, rdb.Hash},
	"zset":   {rdb.ZSetText, rdb.ZSet},
}

// dump returns the value in the format of DUMP and RESTORE.
func (v value) dump(phonond bool) []byte {
	if v.kind == "stream" {
		w := rdb.Writer{B: rdb.RestorableStream([]byte(v.dumped))}
		return w.Seal(rdb.OldVersion)
	}

	rdbType := rdbTypes[v.kind].redis
	if phonond {
		rdbType = rdbTypes[v.kind].phonond
	}
	size := 32
	for _, e := range v.elems {
		size += len(e) + 10
	}

	w := rdb.Writer{B: append(make([]byte, 0, size), rdbType)}
	switch n := uint64(len(v.elems)); v.kind {
	case "list", "set":
		w.Length(n)
	case "hash", "zset":
		w.Length(n / 2)
	}
	for i, e := range v.elems {
		switch {
		case v.kind == "zset" && i%2 == 1:
			w.B = appendScore(w.B, e, phonond)
			continue
		case rdbType == rdb.Quicklist:
			w.B = append(w.B, rdb.Plain) // each element is a quicklist node of its own, so no listpack is needed
		}
		w.Text(e)
	}
	return w.Seal(rdb.OldVersion)
}

// appendScore appends a score of a sorted set: as a binary float64 for the type rdb.ZSet if asBits is set, and
// otherwise for rdb.ZSetText, as a length byte and decimal text. There, the lengths 254 and 255 stand for the
// infinities.
func appendScore(b []byte, text string, asBits bool) []byte {
	f, _ := strconv.ParseFloat(text, 64)
	f += 0 // turns -0 into 0
	switch {
	case asBits:
		return binary.LittleEndian.AppendUint64(b, math.Float64bits(f))
	case math.IsInf(f, 1):
		return append(b, 254)
	case math.IsInf(f, -1):
		return append(b, 255)
	}
	text = strconv.FormatFloat(f, 'g', -1, 64)
	return append(append(b, byte(len(text))), text...)
}

// equal reports whether two values are the same.
func (v value) equal(w value) bool {
	if v.kind != w.kind || !externalredis.Equal(v.kind, v.elems, w.elems) {
		return false
	}
	if v.kind != "stream" {
		return true
	}
	ours, ok := v.groups()
	theirs, alsoOK := w.groups()
	return ok && alsoOK && maps.EqualFunc(ours, theirs, func(a, b progress) bool {
		return a.last == b.last && maps.Equal(a.pending, b.pending)
	})
}

// progress is the part of a consumer group that decides which entries are delivered, and to whom. It omits times and
// counters, which not all versions store.
type progress struct {
	last    streamid.ID            // the last entry that was delivered
	pending map[streamid.ID]string // the consumer of each entry that is not acknowledged
}

// groups returns a stream's consumer groups by name, as a copy would have them. ok is false if its dump is unreadable.
func (v value) groups() (groups map[string]progress, ok bool) {
	dump := rdb.RestorableStream([]byte(v.dumped))
	if len(dump) == 0 {
		return nil, false
	}
	r := &rdb.Reader{B: dump[1:]}
	groups = map[string]progress{}
	for _, g := range rdb.ReadStream(r, dump[0], func(string) { r.Text() }).Groups {
		p := progress{last: g.Last, pending: map[streamid.ID]string{}}
		for _, c := range g.Consumers {
			for _, id := range c.IDs {
				p.pending[id] = c.Name
			}
		}
		groups[g.Name] = p
	}
	return groups, !r.Failed()
}
