package stream

import (
	"slices"

	"github.com/tidwall/btree"

	"phonond/fsm/streamid"
)

// Diff returns the entries that were removed and added. ok is false if XADD cannot express the
// change: an entry was modified, or a new one precedes the old last id.
func Diff(was, now *Stream) (gone []streamid.ID, added []Entry, ok bool) {
	a, b := newCursor(was), newCursor(now)
	defer a.blocks.Release()
	defer b.blocks.Release()
	for a.more || b.more {
		switch {
		case a.more && b.more && a.atStart() && b.atStart() && a.blocks.Item() == b.blocks.Item():
			a.nextBlock()
			b.nextBlock()
		case !b.more || a.more && a.entry.ID.Before(b.entry.ID):
			gone = append(gone, a.entry.ID)
			a.next()
		case !a.more:
			added = append(added, b.entry)
			b.next()
		case a.entry.ID != b.entry.ID || !slices.Equal(a.entry.Elems(), b.entry.Elems()):
			return nil, nil, false
		default:
			a.next()
			b.next()
		}
	}
	return gone, added, len(added) == 0 || was.Last.Before(added[0].ID)
}

// cursor walks through the entries of a stream, and can skip whole blocks.
type cursor struct {
	blocks btree.IterG[*block]
	reader *blockReader
	entry  Entry
	more   bool // the cursor is at an entry, not past the end
}

func newCursor(s *Stream) *cursor {
	c := &cursor{blocks: s.blocks.Iter()}
	c.more = c.blocks.First()
	c.open()
	return c
}

func (c *cursor) open() {
	if c.more {
		c.reader = c.blocks.Item().reader()
		c.entry, _ = c.reader.next()
	}
}

func (c *cursor) atStart() bool { return c.entry.ID == c.blocks.Item().first }

func (c *cursor) nextBlock() {
	c.more = c.blocks.Next()
	c.open()
}

func (c *cursor) next() {
	ok := false
	c.entry, ok = c.reader.next()
	if !ok {
		c.nextBlock()
	}
}
