package stream

import (
	"github.com/tidwall/btree"

	"phonond/fsm/internal/cowtree"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/streamid"
)

// Group is a consumer group of a stream. It is immutable once stored: see [Group.Edit].
type Group struct {
	Name      string
	Last      streamid.ID // id of the last entry delivered to the group
	Read      int64       // entries-read counter, as in XINFO GROUPS, or UnknownRead
	Pending   *btree.BTreeG[PendingEntry]
	Consumers *btree.BTreeG[*Consumer]
	texts     int64 // memory of the consumers, excluding their pending entries
	edits     int64 // number of edits so far; lets EditConsumer copy a consumer only once per edit
}

// UnknownRead marks an entries-read counter as unknown, because entries were deleted or the group's id was set.
const UnknownRead = -1

// PendingEntry is an entry that a consumer has read and not acknowledged.
type PendingEntry struct {
	ID       streamid.ID
	Consumer string
	At       int64 // wall time of the last delivery, Unix ms
	Count    int64 // number of deliveries
}

func (p PendingEntry) before(o PendingEntry) bool { return p.ID.Before(o.ID) }

// Consumer is a member of a consumer group. It is immutable once its group is stored.
type Consumer struct {
	Name string
	Seen int64                      // wall time of the consumer's last command, Unix ms
	IDs  *btree.BTreeG[streamid.ID] // ids of the consumer's pending entries
	edit int64                      // value of Group.edits when this copy was made
}

func (c *Consumer) before(o *Consumer) bool { return c.Name < o.Name }

func (g *Group) before(o *Group) bool { return g.Name < o.Name }

func (g *Group) bytes() int64 {
	return heapsize.StreamGroup + heapsize.Text(g.Name) + g.texts + int64(g.Pending.Len())*heapsize.PendingEntry
}

func (c *Consumer) bytes() int64 { return heapsize.StreamConsumer + heapsize.Text(c.Name) }

// Group returns the named consumer group, read-only, or nil.
func (s *Stream) Group(name string) *Group {
	if s == nil {
		return nil
	}
	g, _ := s.Groups.Get(&Group{Name: name})
	return g
}

// SetGroup stores a consumer group, replacing any of the same name.
func (s *Stream) SetGroup(g *Group) {
	if old, replaced := s.Groups.Set(g); replaced {
		s.size -= old.bytes()
	}
	s.size += g.bytes()
}

func (s *Stream) DeleteGroup(name string) bool {
	old, found := s.Groups.Delete(&Group{Name: name})
	if found {
		s.size -= old.bytes()
	}
	return found
}

// NewGroup returns a writable group without consumers, to be stored with [Stream.SetGroup].
func NewGroup(name string, last streamid.ID, read int64) *Group {
	return &Group{
		Name:      name,
		Last:      last,
		Read:      read,
		Pending:   cowtree.New(PendingEntry.before),
		Consumers: cowtree.New((*Consumer).before),
	}
}

// Edit returns a writable copy, to be stored with [Stream.SetGroup].
func (g *Group) Edit() *Group {
	c := *g
	c.Pending = cowtree.Edit(c.Pending)
	c.Consumers = cowtree.Edit(c.Consumers)
	c.edits++
	return &c
}

// Find returns a pending entry.
func (g *Group) Find(id streamid.ID) (PendingEntry, bool) {
	return g.Pending.Get(PendingEntry{ID: id})
}

// FirstFrom returns the first pending entry whose id is at least from.
func (g *Group) FirstFrom(from streamid.ID) (first PendingEntry, found bool) {
	g.Pending.Ascend(PendingEntry{ID: from}, func(p PendingEntry) bool {
		first, found = p, true
		return false
	})
	return first, found
}

// Consumer returns the named consumer, read-only, or nil.
func (g *Group) Consumer(name string) *Consumer {
	c, _ := g.Consumers.Get(&Consumer{Name: name})
	return c
}

// EditConsumer returns a consumer that is writable until the group is stored, or nil if it does not exist. A
// consumer is copied at most once per edit of the group.
func (g *Group) EditConsumer(name string) *Consumer {
	c := g.Consumer(name)
	if c == nil || c.edit == g.edits {
		return c
	}
	c = &Consumer{Name: c.Name, Seen: c.Seen, IDs: cowtree.Edit(c.IDs), edit: g.edits}
	g.Consumers.Set(c)
	return c
}

// NewConsumer adds a consumer, which must not exist yet.
func (g *Group) NewConsumer(name string, now int64) *Consumer {
	c := &Consumer{Name: name, Seen: now, IDs: cowtree.New(streamid.ID.Before), edit: g.edits}
	g.Consumers.Set(c)
	g.texts += c.bytes()
	return c
}

// DeleteConsumer removes a consumer with its pending entries, and returns their number.
func (g *Group) DeleteConsumer(name string) (pending int) {
	old, found := g.Consumers.Delete(&Consumer{Name: name})
	if !found {
		return 0
	}
	g.texts -= old.bytes()
	for id := range old.IDs.Scan {
		g.Pending.Delete(PendingEntry{ID: id})
	}
	return old.IDs.Len()
}

// Deliver adds an entry to the pending lists of the group and of the given consumer, which must be writable.
func (g *Group) Deliver(p PendingEntry, to *Consumer) {
	p.Consumer = to.Name
	if old, replaced := g.Pending.Set(p); replaced && old.Consumer != to.Name {
		g.removeFromConsumer(old)
	}
	to.IDs.Set(p.ID)
}

// Ack removes an entry from the pending entries list, and reports whether it was pending.
func (g *Group) Ack(id streamid.ID) bool {
	old, found := g.Pending.Delete(PendingEntry{ID: id})
	if found {
		g.removeFromConsumer(old)
	}
	return found
}

// removeFromConsumer removes a pending entry from its consumer's pending list.
func (g *Group) removeFromConsumer(p PendingEntry) {
	g.EditConsumer(p.Consumer).IDs.Delete(p.ID)
}

// hasGaps reports whether entries with ids >= from may have been deleted. It can only guess, because the stream
// tracks just the highest deleted id.
func (s *Stream) hasGaps(from streamid.ID) bool {
	return s.n > 0 && s.MaxDeleted != streamid.ID{} && !s.MaxDeleted.Before(s.First()) && !s.MaxDeleted.Before(from)
}

// entriesAddedUpTo returns how many entries with ids up to id were ever added, or UnknownRead.
//
// The stream counts only the total, so the answer is known only at its ends. At the last id, it is that total. At the
// first entry, it follows from the number of entries that are gone, provided that all of them preceded that entry.
func (s *Stream) entriesAddedUpTo(id streamid.ID) int64 {
	first := s.First()
	switch {
	case s.Added == 0:
		return 0
	case s.n == 0 && !s.Last.Before(id), id == s.Last:
		return int64(s.Added)
	case s.Last.Before(id), s.MaxDeleted != streamid.ID{} && !s.MaxDeleted.Before(first):
		return UnknownRead
	case id.Before(first):
		return int64(s.Added) - int64(s.n)
	case id == first:
		return int64(s.Added) - int64(s.n) + 1
	}
	return UnknownRead
}

// Lag returns the number of entries that the group has not read yet. ok is false if it is unknown.
func (s *Stream) Lag(g *Group) (n int64, ok bool) {
	read := g.Read
	switch {
	case s.Added == 0:
		return 0, true
	case read == UnknownRead || s.hasGaps(g.Last):
		read = s.entriesAddedUpTo(g.Last)
	}
	return int64(s.Added) - read, read != UnknownRead
}

// Advance records that the consumer group has read the entry with this id.
func (g *Group) Advance(s *Stream, id streamid.ID) {
	if !g.Last.Before(id) {
		return
	}
	if g.Read != UnknownRead && !s.hasGaps(id) {
		g.Read++
	} else if s.Added > 0 {
		g.Read = s.entriesAddedUpTo(id)
	}
	g.Last = id
}

// Idle returns the ms since the entry's last delivery, or 0 if the wall time has stepped back past it.
func (p PendingEntry) Idle(now int64) int64 { return max(now-p.At, 0) }
