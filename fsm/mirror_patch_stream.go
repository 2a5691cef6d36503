package fsm

import (
	"slices"
	"strconv"

	"github.com/tidwall/btree"
)

// stream adds the commands that turn the old stream (was) into the new one (now). They require Redis 7.0. The
// old stream is zero if the key does not exist in the target.
//
// Redis has no commands to set a consumer's seen time, or to make a deleted entry pending.
func (p *patch) stream(was, now stream) {
	if was == now {
		return
	}
	create := was.streamData == nil
	if create {
		was = newStream()
	}
	gone, added, ok := streamDifference(was, now)
	if !ok {
		p.left = -1
		return
	}
	if create && len(added) == 0 {
		id, _ := streamID{}.next()
		p.addCommand("XADD", p.key, "MAXLEN", "0", id.String(), "x", "") // creates an empty stream
	}
	if first := now.first(); len(gone) > 0 && (now.n == 0 || gone[0].before(first)) {
		if now.n == 0 {
			p.addCommand("XTRIM", p.key, "MAXLEN", "0")
			gone = nil
		} else {
			p.addCommand("XTRIM", p.key, "MINID", first.String())
			gone = slices.DeleteFunc(gone, func(id streamID) bool { return id.before(first) })
		}
		p.left--
	}
	for _, id := range gone {
		p.add("XDEL", id.String())
		p.left--
	}
	for i := range added {
		command := []any{"XADD", p.key, added[i].id.String()}
		for _, text := range added[i].elems() {
			command = append(command, text)
		}
		if p.left--; p.left < 0 || p.stopped {
			return
		}
		p.addCommand(command...)
	}
	p.streamState(now)
	p.streamGroups(was, now)
}

// streamState adds the XSETID commands that set the stream's last id and counters.
func (p *patch) streamState(now stream) {
	last := now.last.String()
	if (now.maxDeleted != streamID{}) {
		deleted := now.maxDeleted.String()
		if now.last.before(now.maxDeleted) {
			last = deleted // Redis rejects a last id below MAXDELETEDID, so set the two in separate commands
		}
		p.addCommand("XSETID", p.key, last, "ENTRIESADDED", strconv.FormatUint(now.added, 10), "MAXDELETEDID", deleted)
	}
	if now.maxDeleted == (streamID{}) || last != now.last.String() {
		p.addCommand("XSETID", p.key, now.last.String(), "ENTRIESADDED", strconv.FormatUint(now.added, 10))
	}
}

// streamDifference returns the entries that were removed and added. ok is false if XADD cannot express the
// change: an entry was modified, or a new one precedes the old last id.
func streamDifference(was, now stream) (gone []streamID, added []streamEntry, ok bool) {
	a, b := newStreamCursor(was), newStreamCursor(now)
	defer a.blocks.Release()
	defer b.blocks.Release()
	for a.more || b.more {
		switch {
		case a.more && b.more && a.atStart() && b.atStart() && a.blocks.Item() == b.blocks.Item():
			a.nextBlock()
			b.nextBlock()
		case !b.more || a.more && a.entry.id.before(b.entry.id):
			gone = append(gone, a.entry.id)
			a.next()
		case !a.more:
			added = append(added, b.entry)
			b.next()
		case a.entry.id != b.entry.id || !slices.Equal(a.entry.elems(), b.entry.elems()):
			return nil, nil, false
		default:
			a.next()
			b.next()
		}
	}
	return gone, added, len(added) == 0 || was.last.before(added[0].id)
}

// streamCursor walks through the entries of a stream, and can skip whole blocks.
type streamCursor struct {
	blocks btree.IterG[*streamBlock]
	reader *blockReader
	entry  streamEntry
	more   bool // the cursor is at an entry, not past the end
}

func newStreamCursor(s stream) *streamCursor {
	c := &streamCursor{blocks: s.blocks.Iter()}
	c.more = c.blocks.First()
	c.open()
	return c
}

func (c *streamCursor) open() {
	if c.more {
		c.reader = c.blocks.Item().reader()
		c.entry, _ = c.reader.next()
	}
}

func (c *streamCursor) atStart() bool { return c.entry.id == c.blocks.Item().first }

func (c *streamCursor) nextBlock() {
	c.more = c.blocks.Next()
	c.open()
}

func (c *streamCursor) next() {
	ok := false
	if c.entry, ok = c.reader.next(); !ok {
		c.nextBlock()
	}
}

// streamGroups adds the commands that update the consumer groups.
func (p *patch) streamGroups(was, now stream) {
	now.groups.Scan(func(g *streamGroup) bool {
		if old := was.group(g.name); old != g {
			p.streamGroup(now, old, g)
		}
		return p.left >= 0 && !p.stopped
	})
	for g := range was.groups.Scan {
		if now.group(g.name) == nil {
			p.addCommand("XGROUP", "DESTROY", p.key, g.name)
		}
	}
}

// streamGroup adds the commands that turn the old consumer group (was, or nil) into the new one (now).
func (p *patch) streamGroup(s stream, was, now *streamGroup) {
	read := strconv.FormatInt(now.read, 10)
	if was == nil {
		p.addCommand("XGROUP", "CREATE", p.key, now.name, now.last.String(), "ENTRIESREAD", read)
		was = newStreamGroup(now.name, now.last, now.read)
	} else if was.last != now.last || was.read != now.read {
		p.addCommand("XGROUP", "SETID", p.key, now.name, now.last.String(), "ENTRIESREAD", read)
	}
	now.consumers.Scan(func(c *streamConsumer) bool {
		if was.consumer(c.name) == nil {
			p.addCommand("XGROUP", "CREATECONSUMER", p.key, now.name, c.name)
			p.left--
		}
		return p.left >= 0
	})
	var last pendingEntry // the previous entry, whose consumer, time and count the current XCLAIM uses
	var claim []any
	send := func() {
		if claim != nil {
			p.addCommand(append(claim, "TIME", strconv.FormatInt(last.at, 10), "RETRYCOUNT", strconv.FormatInt(last.count, 10), "FORCE", "JUSTID")...)
		}
		claim = nil
	}
	now.pending.Scan(func(e pendingEntry) bool {
		if old, _ := was.pending.Get(e); old == e || !s.has(e.id) {
			return true
		}
		if last.consumer != e.consumer || last.at != e.at || last.count != e.count || len(claim) > buildElements {
			send()
		}
		if last = e; claim == nil {
			claim = []any{"XCLAIM", p.key, now.name, e.consumer, "0"}
		}
		claim = append(claim, e.id.String())
		p.left--
		return p.left >= 0
	})
	send()
	was.pending.Scan(func(e pendingEntry) bool {
		if _, still := now.pending.Get(e); !still {
			p.addCommand("XACK", p.key, now.name, e.id.String())
			p.left--
		}
		return p.left >= 0
	})
	for c := range was.consumers.Scan {
		if now.consumer(c.name) == nil {
			p.addCommand("XGROUP", "DELCONSUMER", p.key, now.name, c.name)
		}
	}
}
