package fsm

import (
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/packed"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// fitsInPack reports whether a collection of length elements, whose strings have content bytes in total, is small
// enough to be stored as a pack, the compact form of package packed, instead of a B-tree.
func fitsInPack(length, content int64) bool {
	return length <= packed.MaxEntries && content+length*heapsize.PackedEntry <= packed.MaxBytes
}

// The weight functions estimate the memory of one item of a dict.

func keyWeight(n *dict.Item[record]) int64         { return n.Val.weight(n.Key) }
func scriptWeight(n *dict.Item[savedScript]) int64 { return scriptBytes(n.Key, n.Val.text) }

func scriptBytes(sha, text string) int64 {
	return heapsize.Script + heapsize.Text(sha) + heapsize.Text(text)
}

// bytes estimates the memory of the record, with its key, as MEMORY USAGE replies. It charges every collection as a
// B-tree, like the releases that do not pack.
func (e *record) bytes(key string) int64 {
	n := heapsize.Key + heapsize.Text(key)
	if e.more != nil {
		n += heapsize.Extras
	}
	if e.expiry() != 0 {
		n += heapsize.Deadline
	}
	if e.lock() != nil {
		n += e.lock().size()
	}
	if e.plain() != nil {
		n += plainLockBytes
	}
	if e.isLock(key) {
		n += heapsize.Member // the key's entry in the lock index
	}
	if e.IsString() {
		return n + heapsize.TextOf(e.StrLen())
	}
	return n + e.Object().Bytes()
}

// footprint is like bytes, but charges a small collection as a pack, which takes several times less. Capacity checks
// use it. It ignores the current form, so it is the same on all replicas, and holds for a new copy of the key.
func (e *record) footprint(key string) int64 {
	var fixed, each int64
	switch e.Kind() {
	case object.KindHash:
		fixed, each = heapsize.Hash, heapsize.Field
	case object.KindSet:
		fixed, each = heapsize.Set, heapsize.Member
	case object.KindList:
		fixed, each = heapsize.List, heapsize.Element
	case object.KindZSet:
		fixed = heapsize.ZSet
		each = heapsize.ScoredMember - heapsize.PackedScore
	default:
		return e.bytes(key)
	}
	o := e.Object()
	length, tree := int64(o.Len()), o.Bytes()
	// The size of the tree, less its fixed and per-element overhead, is the size of the strings.
	if text := tree - fixed - length*each; fitsInPack(length, text) {
		// A pack also stores the length of each string. text includes the strings' allocation padding, which a pack
		// does not have, so that stands in for the lengths.
		return e.bytes(key) - tree + heapsize.Pack + text
	}
	return e.bytes(key)
}

// weight is the part of [machine.DataBytes] that a key takes. It corrects footprint, which decides where stored entries
// stop, for the elements of large lists and hashes: these take less than it says.
func (e *record) weight(key string) int64 {
	n := e.footprint(key)
	if kind := e.Kind(); kind == object.KindList || kind == object.KindHash {
		if length := int64(e.Object().Len()); length > packed.MaxEntries {
			excess := int64(heapsize.FieldExcess)
			if kind == object.KindList {
				excess = heapsize.ElementExcess
			}
			return n - (length-packed.MaxEntries)*excess
		}
	}
	return n
}

// EstimateMemory approximates the heap that a key will take. kind is as TYPE replies. The value has length members,
// whose strings have content bytes in total. Consumer groups are not counted. The result is about the key's MEMORY
// USAGE, unless the value will be packed.
func EstimateMemory(key, kind string, length, content int64, expires bool) int64 {
	const (
		padding          = 4 // what heapsize.Text adds on average
		streamEntryBytes = 4 // the id, the field count and a share of the block
	)
	n := heapsize.Key + heapsize.Text(key) + content
	if expires {
		n += heapsize.Extras + heapsize.Deadline
	}
	if kind != "string" && kind != "stream" && fitsInPack(length, content) {
		return n + heapsize.Pack + length*heapsize.PackedEntry
	}
	switch kind {
	case "hash":
		return n + heapsize.Hash + length*(heapsize.Field+2*padding)
	case "set":
		return n + heapsize.Set + length*(heapsize.Member+padding)
	case "list":
		return n + heapsize.List + length*(heapsize.Element+padding)
	case "zset":
		return n + heapsize.ZSet + length*(heapsize.ScoredMember+padding)
	case "stream":
		return n + heapsize.Stream + length*streamEntryBytes
	}
	return n + padding
}

func (m *machine) Bytes() int64 { return m.DataBytes() + m.watches.bytes() }

func (m *machine) DataBytes() int64 {
	n := m.scripts.bySHA.Bytes() + m.sessions.Bytes() + m.draining.Bytes() + m.restoring.bytes()
	for i := range m.ks {
		n += m.ks[i].keys.Bytes()
	}
	return n
}

func (m *machine) Scripts() int { return m.scripts.len() }

func (m *machine) DBSize(db int) (keys, expires int) {
	d := &m.ks[db]
	expired := d.expiries.CountExpired(m.instant())
	return d.keys.Len() - expired, d.expiries.Len() - expired
}

var memoryCommands = cmddef.Group("server",
	cmddef.Container("memory", "Inspects the memory usage of keys.",
		read("memory|usage", -3, 2, memoryUsageCmd, "key [SAMPLES count]",
			"Estimates the memory usage of a key and its value in bytes, or returns nil.").
			Since("4.0.0").Access("RO").Complexity("O(N)"),
	).Since("4.0.0"),
	// KEYSPACE is the internal command behind the keyspace section of INFO.
	read("keyspace", 1, 0, keyspaceCmd, "",
		"Returns for each non-empty database its number, key count, count of keys with a TTL, and their mean TTL in ms.").
		Flags(command.Internal).Scatter(command.AllGroups),
)

// memoryUsageCmd implements MEMORY USAGE key [SAMPLES count].
func memoryUsageCmd(v *view, args [][]byte) resp.Value {
	// MEMORY USAGE accepts the SAMPLES option, but the result does not depend on it.
	for i := 3; i < len(args); i += 2 {
		if !cmdarg.Is(args[i], "SAMPLES") || i+1 == len(args) {
			return resp.ErrSyntax
		}
		n, ok := numeric.ParseInt(args[i+1])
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
				resp.Int(i),
				resp.Int(keys),
				resp.Int(expires),
				resp.Int64(v.machine().ks[i].expiries.MeanTTL(v.instant())),
			))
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
