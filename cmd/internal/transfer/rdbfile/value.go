package rdbfile

import (
	"math"
	"strconv"

	"phonond/fsm/rdb"
	"phonond/fsm/streamid"
)

// The types that RESTORE does not read. Package rdb has the others.
const (
	typeModulePreGA          = 6
	typeModule               = 7
	typeZipmap               = 9
	typeListZiplist          = 10
	typeZSetZiplist          = 12
	typeHashZiplist          = 13
	typeQuicklistZiplist     = 14
	typeSetListpack          = 20
	typeHashExpiryPreGA      = 22
	typeListpackExpiryPreGA  = 23
	typeHashExpiry           = 24 // Redis 7.4
	typeListpackExpiry       = 25
	typeArray                = 28 // Redis 8.8
	typeHashTemplateListpack = 30 // Redis 8.10; 29 and 31 occur only in the replies to DUMP
	typeHashTemplate         = 32
	typeValkeyHashExpiry     = 22 // Valkey 9.0
	lastTypeOfValkeyAndRedis = rdb.Stream3
)

// The approximate memory that a key and an element take in addition to their bytes.
const (
	keyOverhead     = 32
	elementOverhead = 16
)

func (d *decoder) readEntry(rdbType byte, expires int64) *Entry {
	start := d.mark
	e := &Entry{Key: d.Text(), Expires: expires, DB: d.db, rdbType: rdbType, asOf: d.asOf}
	e.Size = keyOverhead + int64(len(e.Key))
	e.value = d.offset
	d.entry = e
	d.mark = start
	d.readValue(rdbType)
	e.End = d.offset
	if d.checking {
		d.mark = start
		d.checkDistinct(e)
	}
	return e
}

// checkDistinct fails if a member occurs twice, which RESTORE would reject. A large value is not checked, because
// that would take memory; it is copied with commands that merge duplicates.
func (d *decoder) checkDistinct(e *Entry) {
	step := 2
	if e.Type == "set" {
		step = 1
	} else if e.Type != "hash" && e.Type != "zset" {
		return
	}
	seen := make(map[string]bool, len(e.Elements)/step)
	for i := 0; i < len(e.Elements); i += step {
		member := e.Elements[i]
		if seen[member] {
			d.reject("the member %.80q occurs twice", member)
		}
		seen[member] = true
	}
}

// element reads a string for emit.
func (d *decoder) element() text {
	if d.visit != nil {
		return d.textUpTo(math.MaxInt64)
	}
	return d.textUpTo(maxInline)
}

// emit passes an element of the current entry to d.visit, if that is set. Otherwise it collects the elements in the
// entry, and drops them all once the entry exceeds maxInline: [File.Walk] reads such a value again when it is needed.
func (d *decoder) emit(t text) {
	e := d.entry
	e.Size += t.n + elementOverhead
	switch {
	case d.err != nil:
	case d.visit != nil:
		d.err = d.visit(t.s)
	case e.Size > maxInline:
		e.Elements = nil
	default:
		e.Elements = append(e.Elements, t.s)
	}
}

// emitMember emits the strings that count as one toward the length of the entry.
func (d *decoder) emitMember(parts ...text) {
	d.entry.Length++
	for _, t := range parts {
		d.entry.Content += t.n
		d.emit(t)
	}
}

// repeat reads a count, and calls read that many times.
func (d *decoder) repeat(read func()) {
	for n := d.Count(); n > 0 && d.err == nil; n-- {
		read()
	}
}

// readValue reads the value of the current entry.
func (d *decoder) readValue(rdbType byte) {
	e := d.entry
	if d.f.valkey && rdbType > lastTypeOfValkeyAndRedis {
		d.readValkeyValue(rdbType)
		return
	}
	switch rdbType {
	case rdb.String:
		t := d.element()
		e.Type = "string"
		e.Length = t.n
		e.Content = t.n
		d.emit(t)
	case rdb.List, typeListZiplist, typeQuicklistZiplist, rdb.Quicklist:
		e.Type = "list"
		d.readMembers(rdbType)
	case rdb.Set, rdb.Intset, typeSetListpack:
		e.Type = "set"
		d.readMembers(rdbType)
	case rdb.ZSetText, rdb.ZSet, typeZSetZiplist, rdb.ZSetListpack:
		e.Type = "zset"
		d.readZSet(rdbType)
	case rdb.Hash, typeZipmap, typeHashZiplist, rdb.HashListpack:
		e.Type = "hash"
		d.readHash(rdbType)
	case typeHashExpiryPreGA, typeListpackExpiryPreGA, typeHashExpiry, typeListpackExpiry:
		e.Type = "hash"
		d.readExpiringHash(rdbType)
	case typeHashTemplateListpack, typeHashTemplate:
		e.Type = "hash"
		d.readTemplateHash(rdbType)
	case rdb.Stream1, rdb.Stream2, rdb.Stream3, rdb.Stream4, rdb.Stream5:
		e.Type = "stream"
		d.readStream(rdbType)
	case typeArray:
		e.Type = "array"
		d.skipArray()
	case typeModule:
		e.Type = moduleName(d.Number()>>10, 9) // the low 10 bits of a module id are its version
		d.skipModuleData()
	case typeModulePreGA:
		d.fail("a module value has the format of a release candidate of Redis 4.0: import from the running server")
	default:
		d.failType(rdbType)
	}
}

func (d *decoder) failType(rdbType byte) {
	d.fail("unknown type %d: the file is damaged, or needs a newer phononctl", rdbType)
}

func (d *decoder) readValkeyValue(rdbType byte) {
	if rdbType != typeValkeyHashExpiry {
		d.failType(rdbType)
	}
	d.entry.Type = "hash"
	d.repeat(func() { d.emitField(d.element(), d.element(), int64(d.Uint(8))) })
}

// readMembers reads a list or a set.
func (d *decoder) readMembers(rdbType byte) {
	member := func(s []string) { d.emitMember(textOf(s[0])) }
	switch rdbType {
	case rdb.List, rdb.Set:
		d.repeat(func() { d.emitMember(d.element()) })
	case rdb.Intset:
		d.unpack(intset, 1, member)
	case typeSetListpack:
		d.unpack(listpack, 1, member)
	case typeListZiplist:
		d.unpack(ziplist, 1, member)
	case typeQuicklistZiplist:
		d.repeat(func() { d.unpack(ziplist, 1, member) })
	case rdb.Quicklist:
		d.repeat(func() {
			switch container := d.Number(); container {
			case rdb.Plain:
				d.emitMember(d.element())
			case rdb.Packed:
				d.unpack(listpack, 1, member)
			default:
				d.fail("unknown list container %d", container)
			}
		})
	}
}

func (d *decoder) readZSet(rdbType byte) {
	member := func(s []string) { d.emitScored(textOf(s[0]), parseScore(s[1])) }
	switch rdbType {
	case rdb.ZSetText:
		d.repeat(func() { d.emitScored(d.element(), d.textScore()) })
	case rdb.ZSet:
		d.repeat(func() { d.emitScored(d.element(), math.Float64frombits(d.Uint(8))) })
	case typeZSetZiplist:
		d.unpack(ziplist, 2, member)
	case rdb.ZSetListpack:
		d.unpack(listpack, 2, member)
	}
}

// textScore reads a score in the format of Redis before 4.0: a length byte and decimal text. The three highest lengths
// stand for special values, and have no text.
func (d *decoder) textScore() float64 {
	switch n := d.Uint(1); n {
	case 253:
		return math.NaN()
	case 254:
		return math.Inf(1)
	case 255:
		return math.Inf(-1)
	default:
		return parseScore(string(d.bytes(n)))
	}
}

// parseScore returns NaN for an invalid score.
func parseScore(s string) float64 {
	f, err := strconv.ParseFloat(s, 64)
	if err != nil {
		return math.NaN()
	}
	return f
}

func (d *decoder) emitScored(member text, score float64) {
	if math.IsNaN(score) {
		d.reject("a score is not a number")
	}
	d.emitMember(member)
	d.emit(textOf(strconv.FormatFloat(score+0, 'g', -1, 64))) // +0 turns -0 into 0
}

func (d *decoder) readHash(rdbType byte) {
	field := func(s []string) { d.emitMember(textOf(s[0]), textOf(s[1])) }
	switch rdbType {
	case rdb.Hash:
		d.repeat(func() { d.emitMember(d.element(), d.element()) })
	case typeZipmap:
		d.unpack(zipmap, 2, field)
	case typeHashZiplist:
		d.unpack(ziplist, 2, field)
	case rdb.HashListpack:
		d.unpack(listpack, 2, field)
	}
}

// readExpiringHash reads a hash of Redis whose fields have expiry times. It has one of these layouts:
//
//	hash table: [earliest] count, then (expiry, field, value) for each field
//	listpack:   [earliest] a listpack of (field, value, expiry) for each field
//
// earliest is the lowest expiry time, which the PreGA types of release candidates lack. An expiry is 0 for none, and
// otherwise a Unix time in ms, except that typeHashExpiry stores it relative to earliest.
func (d *decoder) readExpiringHash(rdbType byte) {
	expiry := func(stored, base int64) int64 {
		if stored == 0 {
			return NoExpiry
		}
		return base + stored
	}
	base := int64(0)
	if rdbType == typeHashExpiry || rdbType == typeListpackExpiry {
		base = int64(d.Uint(8)) - 1 // the earliest expiry time is stored as 1
	}
	if rdbType == typeHashExpiry || rdbType == typeHashExpiryPreGA {
		d.repeat(func() {
			expires := expiry(int64(d.Number()), base)
			d.emitField(d.element(), d.element(), expires)
		})
		return
	}
	d.unpack(listpack, 3, func(s []string) { d.emitField(textOf(s[0]), textOf(s[1]), expiry(d.integer(s[2]), 0)) })
}

// emitField emits a field of a hash unless it has expired.
func (d *decoder) emitField(field, value text, expires int64) {
	if expires != NoExpiry {
		if expires <= d.asOf {
			return
		}
		d.entry.FieldsExpire = true
	}
	d.emitMember(field, value)
}

// readTemplateHash reads a hash that has only the id of a template, which names its fields, and their values.
func (d *decoder) readTemplateHash(rdbType byte) {
	template := func(id uint64) []text {
		if len(d.f.templates[id]) == 0 {
			d.fail("unknown hash template %d", id)
		}
		return d.f.templates[id]
	}
	if rdbType == typeHashTemplate {
		for _, field := range template(d.Number()) {
			d.emitMember(field, d.element())
		}
		return
	}

	// The first element of the listpack is the id of the template, so the count of values starts at -1.
	var fields []text
	values := -1
	d.unpack(listpack, 1, func(s []string) {
		if values < 0 {
			fields = template(uint64(d.integer(s[0])))
		} else if values < len(fields) {
			d.emitMember(fields[values], textOf(s[0]))
		}
		values++
	})
	if values != len(fields) {
		d.reject("a hash does not match its template")
	}
}

// integer parses an element of a listpack.
func (d *decoder) integer(s string) int64 {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		d.reject("%.40q is not an integer", s)
	}
	return n
}

// readStream emits the entries of a stream, and checks its consumer groups. It tolerates what [rdb.RestorableStream]
// corrects.
func (d *decoder) readStream(rdbType byte) {
	var last streamid.ID
	s := rdb.ReadStream(d, rdbType, func(master string) {
		// A stream is stored as listpacks of entries, called nodes. The ids in a node are relative to master. An entry
		// with SameFields stores only its values, and shares the node's field names.
		var elems []string
		d.unpack(listpack, 1, func(s []string) { elems = append(elems, s[0]) })
		node, ok := rdb.ParseNode(master, elems)
		if !ok {
			d.reject("invalid stream entry")
			return
		}
		for _, e := range node.Entries {
			if !last.Before(e.ID) {
				d.reject("the ids of a stream do not increase")
			}
			last = e.ID
			d.entry.Length++
			d.emit(textOf(e.ID.String()))
			for i, s := range e.Texts {
				if e.SameFields {
					d.emit(textOf(node.Names[i]))
				}
				d.entry.Content += int64(len(s)) + 1 // with its length
				d.emit(textOf(s))
			}
		}
	})

	for _, g := range s.Groups {
		if _, err := g.Unowned(); err != nil {
			d.reject("%v", err)
		}
	}
}

func (d *decoder) skipArray() {
	const ( // the tags of the elements
		long    = 0
		integer = 1
		float   = 2
		short   = 3
	)
	n := d.Count()
	if hasCursor := d.Number(); hasCursor != 0 {
		d.Number()
	}
	for ; n > 0 && d.err == nil; n-- {
		d.Number() // the index
		switch tag := d.Number(); tag {
		case long, short:
			d.bytesUpTo(0)
		case integer, float:
			d.Uint(8)
		default:
			d.fail("unknown array element type %d", tag)
		}
	}
}

// skipModuleData skips what a module has written: tagged fields, and an end marker.
func (d *decoder) skipModuleData() {
	const ( // the tags of the fields
		end      = 0
		signed   = 1
		unsigned = 2
		float    = 3
		double   = 4
		text     = 5
	)
	for d.err == nil {
		switch tag := d.Number(); tag {
		case end:
			return
		case signed, unsigned:
			d.Number()
		case float:
			d.Uint(4)
		case double:
			d.Uint(8)
		case text:
			d.bytesUpTo(0)
		default:
			d.fail("unknown module field type %d", tag)
		}
	}
}

// moduleName decodes a name of n characters, which take six bits each.
func moduleName(bits uint64, n int) string {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	name := make([]byte, n)
	for i := range name {
		name[i] = alphabet[bits>>(6*(n-1-i))&63]
	}
	return string(name)
}
