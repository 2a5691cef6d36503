package fsm

import (
	"github.com/tidwall/btree"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var streamCommands = versionGated(group("stream",
	write("xadd", -5, 1, xaddCmd, "key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...]", "Appends an entry to a stream, and returns its id.").
		flags(command.DenyOOM|command.Fast).since("5.0.0").access("RW update").noOp(xaddNoOp).effect(xaddEffect).complexity("O(1)"),
	read("xlen", 2, 1, with(xlenCmd), "key", "Returns the number of entries in a stream, or 0 if it does not exist.").
		flags(command.Fast).since("5.0.0").access("RO").complexity("O(1)"),
	read("xrange", -4, 1, xrangeCmd, "key start end [COUNT count]", "Returns the entries between two ids.").since("5.0.0").complexity("O(M)"),
	read("xrevrange", -4, 1, xrevrangeCmd, "key end start [COUNT count]", "Returns the entries between two ids, in reverse order.").since("5.0.0").complexity("O(M)"),
	write("xdel", -3, 1, withTx(xdelCmd), "key id [id ...]", "Deletes stream entries, and returns the number deleted.").
		flags(command.Fast).since("5.0.0").access("RW delete").complexity("O(M)"),
	write("xtrim", -4, 1, xtrimCmd, "key MAXLEN|MINID [=|~] threshold [LIMIT count]", "Removes the oldest entries of a stream, and returns the number removed.").
		since("5.0.0").access("RW delete").complexity("O(M)"),
	write("xsetid", -3, 1, xsetidCmd, "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]", "Sets the last id of a stream.").
		flags(command.DenyOOM|command.Fast).since("5.0.0").access("RW update").complexity("O(1)"),

	blockingRead(xread, -4, xreadCmd, "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]", "Returns the entries after an id in each stream, or blocks until there is one.").
		since("5.0.0").complexity("O(M)"),
	blocking(xreadgroup, -7, 0, xreadgroupCmd, xreadgroupNoOp, "GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key ...] id [id ...]",
		"Returns entries not yet delivered to the consumer group, or blocks until there is one.").
		keyword("STREAMS", 4).access("RO access").since("5.0.0").complexity("O(M)"),
	write("xack", -4, 1, xackCmd, "key group id [id ...]", "Acknowledges pending entries of a consumer group, and returns their number.").
		flags(command.Fast).since("5.0.0").access("RW update").noOp(xackNoOp).complexity("O(M)"),
	read("xpending", -3, 1, xpendingCmd, "key group [[IDLE min-idle-time] start end count [consumer]]", "Returns the entries that were delivered but not acknowledged.").
		flags(command.Clock).since("5.0.0").complexity("O(N)"),
	write("xclaim", -6, 1, xclaimCmd, "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]",
		"Transfers pending entries to another consumer.").
		flags(command.Fast).since("5.0.0").access("RW update").complexity("O(M*log(N))"),
	write("xautoclaim", -6, 1, xautoclaimCmd, "key group consumer min-idle-time start [COUNT count] [JUSTID]", "Transfers idle pending entries to another consumer.").
		flags(command.Fast).since("6.2.0").access("RW delete").complexity("O(M*log(N))"),

	container("xgroup", "Manages the consumer groups of a stream.",
		write("xgroup|create", -5, 2, xgroupCreateCmd, "key group id|$ [MKSTREAM] [ENTRIESREAD entries-read]", "Creates a consumer group.").
			flags(command.DenyOOM).since("5.0.0").access("RW insert").complexity("O(1)"),
		write("xgroup|setid", -5, 2, xgroupSetidCmd, "key group id|$ [ENTRIESREAD entries-read]", "Sets the last delivered id of a consumer group.").
			since("5.0.0").access("RW update").complexity("O(1)"),
		write("xgroup|destroy", 4, 2, xgroupDestroyCmd, "key group", "Deletes a consumer group, and returns 1 if it existed.").
			since("5.0.0").access("RW delete").complexity("O(N)"),
		write("xgroup|createconsumer", 5, 2, xgroupCreateconsumerCmd, "key group consumer", "Creates a consumer, and returns 1 if it is new.").
			flags(command.DenyOOM).since("6.2.0").access("RW insert").complexity("O(1)"),
		write("xgroup|delconsumer", 5, 2, xgroupDelconsumerCmd, "key group consumer", "Deletes a consumer, and returns its number of pending entries.").
			since("5.0.0").access("RW delete").complexity("O(N)"),
	).since("5.0.0"),
	container("xinfo", "Inspects a stream.",
		read("xinfo|stream", -3, 2, xinfoStreamCmd, "key [FULL [COUNT count]]", "Describes a stream.").since("5.0.0").complexity("O(1)"),
		read("xinfo|groups", 3, 2, xinfoGroupsCmd, "key", "Lists the groups of a stream.").since("5.0.0").complexity("O(N)"),
		read("xinfo|consumers", 4, 2, xinfoConsumersCmd, "key group", "Lists the consumers of a group.").flags(command.Clock).since("5.0.0").complexity("O(N)"),
	).since("5.0.0"),
	// Before blocking an XREAD, nodes resolve "$" with this internal command: see [Table.LatestIDs].
	read("stream.last", -2, 1, streamLastCmd, "key [key ...]", "Returns the last ids of streams.").lastKey(-1, 1).flags(command.Internal),
))

// blockingRead declares a read command that may block. Its keys follow the keyword STREAMS.
func blockingRead(name string, arity int, f func(*view, [][]byte) resp.Value, syntax, summary string) commandDef {
	return read(name, arity, 0, f, syntax, summary).flags(command.Blocking).keyword("STREAMS", 1)
}

// stream is the Redis stream type. Unlike other collections, it may be empty.
type stream struct{ *streamData }

type streamData struct {
	n          int      // number of entries
	last       streamID // the highest id that any entry ever had, or that XSETID has set
	maxDeleted streamID // the highest id that XDEL has deleted
	added      uint64   // number of entries ever added
	blocks     *btree.BTreeG[*streamBlock]
	groups     *btree.BTreeG[*streamGroup]
	size       int64 // memory of blocks and groups
}

func newStream() stream {
	return stream{&streamData{blocks: newTree((*streamBlock).before), groups: newTree((*streamGroup).before)}}
}

func newTree[T any](before func(a, b T) bool) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(before, btree.Options{NoLocks: true, Degree: elementsDegree})
}

// editTree returns a writable copy of a tree. It copies the header first, because Copy writes to its receiver,
// which others may be reading.
func editTree[T any](tree *btree.BTreeG[T]) *btree.BTreeG[T] {
	c := *tree
	return c.Copy()
}

func (stream) kind() kind { return kindStream }

func (s stream) len() int {
	if s.streamData == nil {
		return 0
	}
	return s.n
}

func (s stream) bytes() int64 { return streamBytes + s.size }

func (stream) encoding(*EncodingLimits) string { return "stream" }

// edit returns a writable copy of the stream.
func (s stream) edit() stream {
	if s.streamData == nil {
		return newStream()
	}
	c := *s.streamData
	c.blocks, c.groups = editTree(c.blocks), editTree(c.groups)
	return stream{&c}
}

// addEntry appends an entry. elems alternates field names and values.
func addEntry[T string | []byte](s stream, id streamID, elems []T) {
	tail, some := s.blocks.Max()
	if some && entryFits(tail, elems) {
		s.replace(tail, withEntry(tail, id, elems))
	} else {
		if some && tail.used != nil {
			s.replace(tail, tail.clipped())
		}
		s.replace(nil, newStreamBlock(id, elems))
	}
	s.last = id
	s.added++
}

// replace swaps the block old for b. Either may be nil.
func (s stream) replace(old, b *streamBlock) {
	if old != nil {
		s.n -= old.n
		s.size -= old.bytes()
		if b == nil || b.first != old.first {
			s.blocks.Delete(old)
		}
	}
	if b != nil {
		s.n += b.n
		s.size += b.bytes()
		s.blocks.Set(b)
	}
}

// first returns the id of the first entry, and 0-0 if there is none.
func (s stream) first() (id streamID) {
	if b, ok := s.blocks.Min(); ok {
		id = b.first
	}
	return id
}

// blockOf returns the only block that could contain id, or nil.
func (s stream) blockOf(id streamID) (b *streamBlock) {
	s.blocks.Descend(&streamBlock{first: id}, func(found *streamBlock) bool {
		b = found
		return false
	})
	return b
}

// deleteEntry deletes an entry, and reports whether it was there.
func (s stream) deleteEntry(id streamID) bool {
	b := s.blockOf(id)
	if b == nil || b.last.before(id) {
		return false
	}
	left := b.without(func(other streamID) bool { return other == id })
	if left != nil && left.n == b.n {
		return false
	}
	s.replace(b, left)
	if s.maxDeleted.before(id) {
		s.maxDeleted = id
	}
	return true
}

// has reports whether the stream has an entry with this id.
func (s stream) has(id streamID) (found bool) {
	s.each(id, id, func(streamEntry) bool {
		found = true
		return false
	})
	return found
}

// each calls f for the entries from one id to another until f returns false.
func (s stream) each(from, to streamID, f func(e streamEntry) bool) {
	if s.streamData == nil || to.before(from) {
		return
	}
	pivot := &streamBlock{first: from}
	if b := s.blockOf(from); b != nil {
		pivot = b
	}
	s.blocks.Ascend(pivot, func(b *streamBlock) bool {
		if to.before(b.first) {
			return false
		}
		if b.last.before(from) {
			return true
		}
		r := b.reader()
		for e, ok := r.next(); ok; e, ok = r.next() {
			switch {
			case e.id.before(from):
			case to.before(e.id) || !f(e):
				return false
			}
		}
		return true
	})
}

// eachBack is like each, in reverse order.
func (s stream) eachBack(from, to streamID, f func(e streamEntry) bool) {
	if s.streamData == nil || to.before(from) {
		return
	}
	s.blocks.Descend(&streamBlock{first: to}, func(b *streamBlock) bool {
		if b.last.before(from) {
			return false
		}
		list := make([]streamEntry, 0, b.n)
		r := b.reader()
		for e, ok := r.next(); ok && !to.before(e.id); e, ok = r.next() {
			if !e.id.before(from) {
				list = append(list, e)
			}
		}
		for i := len(list) - 1; i >= 0; i-- {
			if !f(list[i]) {
				return false
			}
		}
		return true
	})
}

// setStream stores a stream under a key and keeps the key's deadline.
func (t *txn) setStream(key []byte, s stream) {
	t.replace(key, record{value: objectValue(s)})
}
