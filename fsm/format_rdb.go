package fsm

import (
	"errors"
	"math"
	"strconv"

	"phonond/fsm/rdb"
	"phonond/redisproto/resp"
)

var errRedisDump = errors.New("fsm: invalid Redis DUMP payload")

// isRedisDump reports whether b has a value followed by a valid Redis DUMP trailer.
func isRedisDump(b []byte) bool { return len(b) > rdb.TrailerLen && rdb.Sealed(b) }

// parseRedisDump decodes a DUMP payload of Redis, so that keys can be imported from it.
func parseRedisDump(b []byte, h hasher) (e record, err error) {
	r := streamReader{&rdb.Reader{B: b[1 : len(b)-rdb.TrailerLen]}}
	var elems []string
	switch b[0] {
	case rdb.String:
		e.value = textValue(r.Text())
	case rdb.Intset:
		elems = r.Intset(r.Text())
	case rdb.Set:
		elems = r.Texts(1)
	case rdb.Hash:
		elems = r.Texts(2)
	case rdb.HashListpack, rdb.ZSetListpack:
		elems = r.Listpack(r.Text())
	case rdb.ZSet:
		for n := r.Count(); n > 0 && !r.Bad; n-- {
			name := r.Text()
			elems = append(elems, name, strconv.FormatFloat(math.Float64frombits(r.Uint(8)), 'g', -1, 64))
		}
	case rdb.Quicklist:
		elems = r.Quicklist()
	case rdb.Stream1, rdb.Stream2, rdb.Stream3:
		e.value = objectValue(r.stream(b[0]))
	default:
		r.Bad = true
	}
	if r.Bad || len(r.B) > 0 || len(e.str()) > max(MaxString, len(b)) {
		return record{}, errRedisDump
	}
	if b[0] != rdb.String && e.isString() {
		o, err := objectOf(b[0], elems, h)
		if err != nil {
			return record{}, err
		}
		e.value = objectValue(o)
	}
	return e, nil
}

// objectOf builds a value from its elements. It fails if an element occurs twice.
func objectOf(rdbType byte, elems []string, h hasher) (object, error) {
	if len(elems) == 0 {
		return nil, errRedisDump
	}
	switch rdbType {
	case rdb.Quicklist:
		l := newList()
		for _, element := range elems {
			l.append(element)
		}
		return l, nil
	case rdb.Set, rdb.Intset:
		s := newSet(h)
		for _, m := range elems {
			if !s.add(m) {
				return nil, errRedisDump
			}
		}
		return s, nil
	}
	if len(elems)%2 != 0 {
		return nil, errRedisDump
	}
	if rdbType == rdb.Hash || rdbType == rdb.HashListpack {
		m := newHash(h)
		for i := 0; i < len(elems); i += 2 {
			if !m.set(elems[i], elems[i+1]) {
				return nil, errRedisDump
			}
		}
		return m, nil
	}
	z := newZSet(h)
	for i := 0; i < len(elems); i += 2 {
		score, err := strconv.ParseFloat(elems[i+1], 64)
		if _, twice := z.score([]byte(elems[i])); err != nil || twice || math.IsNaN(score) {
			return nil, errRedisDump
		}
		z.set(elems[i], score)
	}
	return z, nil
}

// DumpLibraries returns the FUNCTION DUMP payload for the given library sources, in the format of Redis 7.0:
// [rdb.Function] and the source of each library, then the trailer that DUMP uses.
func DumpLibraries(codes []string) []byte {
	var w rdb.Writer
	for _, code := range codes {
		w.B = append(w.B, rdb.Function)
		w.Text(code)
	}
	return w.Seal(rdb.Version)
}

// ParseLibraries returns the code of the libraries in the payload of FUNCTION DUMP, which may come from Redis.
func ParseLibraries(b []byte) (codes []string, errReply resp.Value) {
	if !rdb.Sealed(b) {
		return nil, errDumpChecksum
	}
	r := &rdb.Reader{B: b[:len(b)-rdb.TrailerLen]}
	for len(r.B) > 0 {
		if r.Uint(1) != rdb.Function {
			return nil, resp.Err("ERR given type is not a function")
		}
		if codes = append(codes, r.Text()); r.Bad {
			return nil, resp.Err("ERR Failed loading library data")
		}
	}
	return codes, errReply
}
