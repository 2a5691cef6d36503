package fsm

import "github.com/tidwall/btree"

// streamGroup is a consumer group of a stream. It is immutable once stored: see [streamGroup.edit].
type streamGroup struct {
	name      string
	last      streamID // id of the last entry delivered to the group
	read      int64    // entries-read counter, as in XINFO GROUPS, or unknownRead
	pending   *btree.BTreeG[pendingEntry]
	consumers *btree.BTreeG[*streamConsumer]
	texts     int64 // memory of the consumers, excluding their pending entries
	edits     int64 // number of edits so far; lets editConsumer copy a consumer only once per edit
}

// unknownRead marks an entries-read counter as unknown, because entries were deleted or the group's id was set.
const unknownRead = -1

// pendingEntry is an entry that a consumer has read and not acknowledged.
type pendingEntry struct {
	id       streamID
	consumer string
	at       int64 // wall time of the last delivery, Unix ms
	count    int64 // number of deliveries
}

func (p pendingEntry) before(o pendingEntry) bool { return p.id.before(o.id) }

// streamConsumer is a member of a consumer group. It is immutable once its group is stored.
type streamConsumer struct {
	name string
	seen int64                   // wall time of the consumer's last command, Unix ms
	ids  *btree.BTreeG[streamID] // ids of the consumer's pending entries
	edit int64                   // value of streamGroup.edits when this copy was made
}

func (c *streamConsumer) before(o *streamConsumer) bool { return c.name < o.name }

func (g *streamGroup) before(o *streamGroup) bool { return g.name < o.name }

func (g *streamGroup) bytes() int64 {
	return streamGroupBytes + textBytes(g.name) + g.texts + int64(g.pending.Len())*pendingBytes
}

func (c *streamConsumer) bytes() int64 { return streamConsumerBytes + textBytes(c.name) }

// group returns the named consumer group, read-only, or nil.
func (s stream) group(name string) *streamGroup {
	if s.streamData == nil {
		return nil
	}
	g, _ := s.groups.Get(&streamGroup{name: name})
	return g
}

// setGroup stores a consumer group, replacing any of the same name.
func (s stream) setGroup(g *streamGroup) {
	if old, replaced := s.groups.Set(g); replaced {
		s.size -= old.bytes()
	}
	s.size += g.bytes()
}

func (s stream) deleteGroup(name string) bool {
	old, found := s.groups.Delete(&streamGroup{name: name})
	if found {
		s.size -= old.bytes()
	}
	return found
}

func newStreamGroup(name string, last streamID, read int64) *streamGroup {
	return &streamGroup{
		name: name, last: last, read: read, pending: newTree(pendingEntry.before), consumers: newTree((*streamConsumer).before),
	}
}

// edit returns a writable copy, to be stored with [stream.setGroup].
func (g *streamGroup) edit() *streamGroup {
	c := *g
	c.pending, c.consumers = editTree(c.pending), editTree(c.consumers)
	c.edits++
	return &c
}

// consumer returns the named consumer, read-only, or nil.
func (g *streamGroup) consumer(name string) *streamConsumer {
	c, _ := g.consumers.Get(&streamConsumer{name: name})
	return c
}

// editConsumer returns a consumer that is writable until the group is stored, or nil if it does not exist. A
// consumer is copied at most once per edit of the group.
func (g *streamGroup) editConsumer(name string) *streamConsumer {
	c := g.consumer(name)
	if c == nil || c.edit == g.edits {
		return c
	}
	c = &streamConsumer{name: c.name, seen: c.seen, ids: editTree(c.ids), edit: g.edits}
	g.consumers.Set(c)
	return c
}

// newConsumer adds a consumer, which must not exist yet.
func (g *streamGroup) newConsumer(name string, now int64) *streamConsumer {
	c := &streamConsumer{name: name, seen: now, ids: newTree(streamID.before), edit: g.edits}
	g.consumers.Set(c)
	g.texts += c.bytes()
	return c
}

func (g *streamGroup) deleteConsumer(name string) (pending int) {
	old, found := g.consumers.Delete(&streamConsumer{name: name})
	if !found {
		return 0
	}
	g.texts -= old.bytes()
	for id := range old.ids.Scan {
		g.pending.Delete(pendingEntry{id: id})
	}
	return old.ids.Len()
}

// deliver adds an entry to the pending lists of the group and of the given consumer, which must be writable.
func (g *streamGroup) deliver(p pendingEntry, to *streamConsumer) {
	p.consumer = to.name
	if old, replaced := g.pending.Set(p); replaced && old.consumer != to.name {
		g.removeFromConsumer(old)
	}
	to.ids.Set(p.id)
}

// ack removes an entry from the pending entries list, and reports whether it was pending.
func (g *streamGroup) ack(id streamID) bool {
	old, found := g.pending.Delete(pendingEntry{id: id})
	if found {
		g.removeFromConsumer(old)
	}
	return found
}

// removeFromConsumer removes a pending entry from its consumer's pending list.
func (g *streamGroup) removeFromConsumer(p pendingEntry) {
	g.editConsumer(p.consumer).ids.Delete(p.id)
}

// hasGaps reports whether entries with ids >= from may have been deleted. It can only guess, because the stream
// tracks just the highest deleted id.
func (s stream) hasGaps(from streamID) bool {
	return s.n > 0 && s.maxDeleted != streamID{} && !s.maxDeleted.before(s.first()) && !s.maxDeleted.before(from)
}

// entriesAddedUpTo returns how many entries with ids up to id were ever added, or unknownRead.
func (s stream) entriesAddedUpTo(id streamID) int64 {
	first := s.first()
	switch {
	case s.added == 0:
		return 0
	case s.n == 0 && !s.last.before(id), id == s.last:
		return int64(s.added)
	case s.last.before(id), s.maxDeleted != streamID{} && !s.maxDeleted.before(first):
		return unknownRead
	case id.before(first):
		return int64(s.added) - int64(s.n)
	case id == first:
		return int64(s.added) - int64(s.n) + 1
	}
	return unknownRead
}

// lag returns the number of entries that the group has not read yet. ok is false if it is unknown.
func (s stream) lag(g *streamGroup) (n int64, ok bool) {
	read := g.read
	switch {
	case s.added == 0:
		return 0, true
	case read == unknownRead || s.hasGaps(g.last):
		read = s.entriesAddedUpTo(g.last)
	}
	return int64(s.added) - read, read != unknownRead
}

// advance records that the consumer group has read the entry with this id.
func (g *streamGroup) advance(s stream, id streamID) {
	if !g.last.before(id) {
		return
	}
	if g.read != unknownRead && !s.hasGaps(id) {
		g.read++
	} else if s.added > 0 {
		g.read = s.entriesAddedUpTo(id)
	}
	g.last = id
}
