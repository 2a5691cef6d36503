package fsm

import (
	"phonond/fsm/packed"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Heap overhead in bytes on 64-bit platforms, excluding string contents. The figures include the items, their
// share of partly filled tree nodes, and the trees themselves. All replicas and releases must agree on them, because
// they decide where a logged command stops.
const (
	stringBytes         = 80 // overhead of a key with a string value
	extrasBytes         = 24
	deadlineBytes       = 40
	lockBytes           = 48
	holderBytes         = 80
	hashBytes           = 128
	fieldBytes          = 80
	setBytes            = 128
	memberBytes         = 56
	listBytes           = 88
	elementBytes        = 64
	zsetBytes           = 272
	scoredBytes         = 104 // overhead of a sorted set member
	scriptBytes         = 160
	streamBytes         = 400 // size of an empty stream
	streamBlockBytes    = 104
	streamGroupBytes    = 400
	streamConsumerBytes = 200
	pendingBytes        = 96 // a pending stream entry, in the lists of both its group and its consumer
)

// Heap overhead in bytes of a packed collection.
const (
	packBytes        = 32 // the header, and what a key takes beyond stringBytes
	packedEntryBytes = 4  // the lengths, or a length and a short score
	packedScoreBytes = 8  // a long score
)

// fitsInPack reports whether a collection of length elements, whose strings have content bytes in total, is small
// enough to be packed.
func fitsInPack(length, content int64) bool {
	return length <= packed.MaxEntries && content+length*packedEntryBytes <= packed.MaxBytes
}

// textBytes returns the memory of a string's bytes, rounded up to a multiple of 8.
func textBytes(s string) int64 { return int64(len(s)+7) &^ 7 }

// The weight functions estimate the memory of one item of a dict or list.

func keyWeight(n *item[record]) int64    { return n.val.footprint(n.key) }
func itemWeight[V any](n *item[V]) int64 { return weighElement(n.key, n.val) }
func scriptWeight(n *item[savedScript]) int64 {
	return scriptBytes + textBytes(n.key) + textBytes(n.val.text)
}
func elementWeight(element string) int64 { return elementBytes + textBytes(element) }

// weighElement estimates the memory of a field of a hash, or a member of a set or sorted set: see [elements].
func weighElement[V any](name string, val V) int64 {
	switch val := any(&val).(type) {
	case *string:
		return fieldBytes + textBytes(name) + textBytes(*val)
	case *float64:
		return scoredBytes + textBytes(name)
	}
	return memberBytes + textBytes(name)
}

// bytes estimates the memory of the record, with its key, as MEMORY USAGE replies. It charges every collection as a
// B-tree, like the releases that do not pack.
func (e *record) bytes(key string) int64 {
	n := stringBytes + textBytes(key)
	if e.more != nil {
		n += extrasBytes
	}
	if e.expiry() != 0 {
		n += deadlineBytes
	}
	if e.lock() != nil {
		n += e.lock().size
	}
	if e.plain() != nil {
		n += plainLockBytes
	}
	if e.isLock(key) {
		n += memberBytes // the key's entry in the lock index
	}
	if e.isString() {
		return n + textBytes(e.str())
	}
	return n + e.obj().bytes()
}

// footprint is like bytes, but charges a small collection as a pack, which takes several times less. Capacity checks
// use it. It ignores the current form, so it is the same on all replicas, and holds for a new copy of the key.
func (e *record) footprint(key string) int64 {
	var fixed, each int64
	switch e.kind() {
	case kindHash:
		fixed, each = hashBytes, fieldBytes
	case kindSet:
		fixed, each = setBytes, memberBytes
	case kindList:
		fixed, each = listBytes, elementBytes
	case kindZSet:
		fixed, each = zsetBytes, scoredBytes-packedScoreBytes
	default:
		return e.bytes(key)
	}
	o := e.obj()
	length, tree := int64(o.len()), o.bytes()
	if text := tree - fixed - length*each; fitsInPack(length, text) {
		return e.bytes(key) - tree + packBytes + text // the padding of the strings pays for their lengths
	}
	return e.bytes(key)
}

func (h hash) bytes() int64 { return hashBytes + h.weight() }
func (s set) bytes() int64  { return setBytes + s.weight() }
func (z zset) bytes() int64 { return zsetBytes + z.scores.weight() }
func (l list) bytes() int64 { return listBytes + l.weight() }

// EstimateMemory approximates the heap that a key will take. kind is as TYPE replies. The value has length members,
// whose strings have content bytes in total. Consumer groups are not counted. The result is about the key's MEMORY
// USAGE, unless the value will be packed.
func EstimateMemory(key, kind string, length, content int64, expires bool) int64 {
	const (
		padding          = 4 // what textBytes adds on average
		streamEntryBytes = 4 // the id, the field count and a share of the block
	)
	n := stringBytes + textBytes(key) + content
	if expires {
		n += extrasBytes + deadlineBytes
	}
	if kind != "string" && kind != "stream" && fitsInPack(length, content) {
		return n + packBytes + length*packedEntryBytes
	}
	switch kind {
	case "hash":
		return n + hashBytes + length*(fieldBytes+2*padding)
	case "set":
		return n + setBytes + length*(memberBytes+padding)
	case "list":
		return n + listBytes + length*(elementBytes+padding)
	case "zset":
		return n + zsetBytes + length*(scoredBytes+padding)
	case "stream":
		return n + streamBytes + length*streamEntryBytes
	}
	return n + padding
}

func (m *machine) Bytes() int64 {
	n := m.scripts.bySHA.bytes + m.sessions.bytes + m.draining.bytes + m.restoring.bytes()
	for i := range m.ks {
		n += m.ks[i].keys.bytes
	}
	return n
}

func (m *machine) Scripts() int { return m.scripts.len() }

func (m *machine) DBSize(db int) (keys, expires int) {
	d := &m.ks[db]
	expired := d.expiries.countExpired(m.instant())
	return d.keys.len() - expired, d.expiries.len() - expired
}

var memoryCommands = group("server",
	container("memory", "Inspects the memory usage of keys.",
		read("memory|usage", -3, 2, memoryUsageCmd, "key [SAMPLES count]", "Estimates the memory usage of a key and its value in bytes, or returns nil.").since("4.0.0").access("RO").complexity("O(N)"),
	).since("4.0.0"),
	// KEYSPACE is the internal command behind the keyspace section of INFO.
	read("keyspace", 1, 0, keyspaceCmd, "", "Returns for each non-empty database its number, key count, count of keys with a TTL, and their mean TTL in ms.").
		flags(command.Internal).scatter(command.AllGroups),
)

func memoryUsageCmd(v *view, args [][]byte) resp.Value {
	// MEMORY USAGE accepts the SAMPLES option, but the result does not depend on it.
	for i := 3; i < len(args); i += 2 {
		if !is(args[i], "SAMPLES") || i+1 == len(args) {
			return resp.ErrSyntax
		}
		n, ok := parseInt(args[i+1])
		switch {
		case !ok:
			return resp.ErrNotInteger
		case n < 0:
			return resp.ErrSyntax
		}
	}
	e := v.find(args[2])
	if e == nil {
		return resp.Null
	}
	return resp.Int64(e.bytes(string(args[2])))
}

func keyspaceCmd(v *view, _ [][]byte) resp.Value {
	dbs := resp.EmptyArray
	for i := range v.machine().ks {
		if keys, expires := v.machine().DBSize(i); keys > 0 {
			dbs.Elems = append(dbs.Elems, resp.List(
				resp.Int(i), resp.Int(keys), resp.Int(expires), resp.Int64(v.machine().ks[i].expiries.meanTTL(v.instant()))))
		}
	}
	return dbs
}

func (m *machine) Grows(c command.Call) (grows bool) {
	cmd := m.table.lookup(c.Args)
	switch {
	case cmd == nil || !cmd.ArityOK(len(c.Args)):
		return false // a call that fails cannot enlarge the state
	case cmd.Has(command.DenyOOM):
		return true
	case cmd.Grows == nil:
		return false
	}
	defer func() {
		if p := recover(); p != nil {
			m.onPanic(cmd.Name, p)
			grows = true
		}
	}()
	return cmd.Grows(&view{untracked: m, db: c.DB}, c.Args)
}

// scriptGrows reports whether a built-in script would create a key. EVAL also stores the script, but scripts are few
// and small.
func scriptGrows(v *view, args [][]byte) bool {
	s := lockScriptOf(args)
	keys, argv, errReply := ScriptArgs(args)
	if s == nil || errReply.IsError() {
		return false
	}
	r := &scriptRun{view: v, script: s, keys: keys, argv: argv}
	reply := s.f(r)
	return r.grows && !reply.IsError()
}
