package datatype

import (
	"slices"
	"strconv"

	"phonond/fsm/changefeed"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
)

// stream adds the commands that turn the old stream (was) into the new one (now). They require Redis 7.0. The
// old stream is nil if the key does not exist in the target.
//
// Redis has no commands to set a consumer's seen time, or to make a deleted entry pending.
func (p *patch) stream(was, now *stream.Stream) {
	if was == now {
		return
	}
	create := was == nil
	if create {
		was = stream.New()
	}
	gone, added, ok := stream.Diff(was, now)
	if !ok {
		p.left = -1
		return
	}

	if create && len(added) == 0 {
		id, _ := streamid.ID{}.Next()
		p.addCommand("XADD", p.key, "MAXLEN", "0", id.String(), "x", "") // creates an empty stream
	}
	// One XTRIM removes all deleted entries before the first remaining one. Only the others need XDEL.
	if first := now.First(); len(gone) > 0 && (now.Len() == 0 || gone[0].Before(first)) {
		if now.Len() == 0 {
			p.addCommand("XTRIM", p.key, "MAXLEN", "0")
			gone = nil
		} else {
			p.addCommand("XTRIM", p.key, "MINID", first.String())
			gone = slices.DeleteFunc(gone, func(id streamid.ID) bool { return id.Before(first) })
		}
		p.left--
	}
	for _, id := range gone {
		p.add("XDEL", id.String())
		p.left--
	}

	for i := range added {
		command := []any{"XADD", p.key, added[i].ID.String()}
		for _, text := range added[i].Elems() {
			command = append(command, text)
		}
		p.left--
		if p.left < 0 || p.stopped {
			return
		}
		p.addCommand(command...)
	}

	p.streamState(now)
	p.streamGroups(was, now)
}

// streamState adds the XSETID commands that set the stream's last id and counters.
func (p *patch) streamState(now *stream.Stream) {
	last := now.Last.String()
	if (now.MaxDeleted != streamid.ID{}) {
		deleted := now.MaxDeleted.String()
		if now.Last.Before(now.MaxDeleted) {
			last = deleted // Redis rejects a last id below MAXDELETEDID, so set the two in separate commands
		}
		p.addCommand("XSETID", p.key, last, "ENTRIESADDED", strconv.FormatUint(now.Added, 10), "MAXDELETEDID", deleted)
	}
	if now.MaxDeleted == (streamid.ID{}) || last != now.Last.String() {
		p.addCommand("XSETID", p.key, now.Last.String(), "ENTRIESADDED", strconv.FormatUint(now.Added, 10))
	}
}

// streamGroups adds the commands that update the consumer groups.
func (p *patch) streamGroups(was, now *stream.Stream) {
	now.Groups.Scan(func(g *stream.Group) bool {
		if old := was.Group(g.Name); old != g {
			p.streamGroup(now, old, g)
		}
		return p.left >= 0 && !p.stopped
	})
	for g := range was.Groups.Scan {
		if now.Group(g.Name) == nil {
			p.addCommand("XGROUP", "DESTROY", p.key, g.Name)
		}
	}
}

// streamGroup adds the commands that turn the old consumer group (was, or nil) into the new one (now).
func (p *patch) streamGroup(s *stream.Stream, was, now *stream.Group) {
	read := strconv.FormatInt(now.Read, 10)
	if was == nil {
		p.addCommand("XGROUP", "CREATE", p.key, now.Name, now.Last.String(), "ENTRIESREAD", read)
		was = stream.NewGroup(now.Name, now.Last, now.Read)
	} else if was.Last != now.Last || was.Read != now.Read {
		p.addCommand("XGROUP", "SETID", p.key, now.Name, now.Last.String(), "ENTRIESREAD", read)
	}
	now.Consumers.Scan(func(c *stream.Consumer) bool {
		if was.Consumer(c.Name) == nil {
			p.addCommand("XGROUP", "CREATECONSUMER", p.key, now.Name, c.Name)
			p.left--
		}
		return p.left >= 0
	})
	// XCLAIM with FORCE makes an entry pending with a given consumer, delivery time and delivery count. Consecutive new
	// or changed entries that agree in all three share one command.
	var last stream.PendingEntry // the previous entry, whose consumer, time and count the current XCLAIM uses
	var claim []any
	send := func() {
		if claim != nil {
			at := strconv.FormatInt(last.At, 10)
			count := strconv.FormatInt(last.Count, 10)
			p.addCommand(append(claim, "TIME", at, "RETRYCOUNT", count, "FORCE", "JUSTID")...)
		}
		claim = nil
	}
	now.Pending.Scan(func(e stream.PendingEntry) bool {
		if old, _ := was.Pending.Get(e); old == e || !s.Has(e.ID) {
			return true
		}
		differs := last.Consumer != e.Consumer || last.At != e.At || last.Count != e.Count
		if differs || len(claim) > changefeed.MaxCommandElements {
			send()
		}
		last = e
		if claim == nil {
			claim = []any{"XCLAIM", p.key, now.Name, e.Consumer, "0"}
		}
		claim = append(claim, e.ID.String())
		p.left--
		return p.left >= 0
	})
	send()
	was.Pending.Scan(func(e stream.PendingEntry) bool {
		if _, still := now.Pending.Get(e); !still {
			p.addCommand("XACK", p.key, now.Name, e.ID.String())
			p.left--
		}
		return p.left >= 0
	})
	for c := range was.Consumers.Scan {
		if now.Consumer(c.Name) == nil {
			p.addCommand("XGROUP", "DELCONSUMER", p.key, now.Name, c.Name)
		}
	}
}
