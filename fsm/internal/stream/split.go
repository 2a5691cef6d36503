package stream

// Split splits a stream into fragments that [Stream.Join] reassembles, and calls f for each until f returns
// false. Every fragment but the last has at least size bytes. The last carries the stream's last id and
// counters.
func (s *Stream) Split(size int64, f func(part *Stream) bool) {
	if s.Bytes() <= size {
		f(s)
		return
	}
	p := splitter{part: New(), size: size, yield: f}
	s.blocks.Scan(func(b *block) bool {
		p.part.addBlock(b)
		p.part.Last = b.last
		return p.next()
	})
	s.Groups.Scan(func(g *Group) bool {
		p.begin(g)
		g.Consumers.Scan(func(c *Consumer) bool {
			p.consumer(c)
			return p.nextOf(g)
		})
		g.Pending.Scan(func(e PendingEntry) bool {
			p.group.Deliver(e, p.consumer(g.Consumer(e.Consumer)))
			return p.nextOf(g)
		})
		p.part.SetGroup(p.group)
		return !p.stopped
	})
	if !p.stopped {
		p.part.Added = s.Added
		p.part.Last = s.Last
		p.part.MaxDeleted = s.MaxDeleted
		f(p.part)
	}
}

// splitter builds the fragments into which a backup splits a stream.
type splitter struct {
	part    *Stream
	group   *Group // consumer group being added; not yet in the current fragment
	size    int64
	yield   func(part *Stream) bool
	stopped bool
}

// next starts a new fragment if the current one is full. It returns false if yield has returned false.
func (p *splitter) next() bool {
	if p.part.Bytes() >= p.size {
		p.stopped = !p.yield(p.part)
		p.part = New()
	}
	return !p.stopped
}

func (p *splitter) begin(g *Group) { p.group = NewGroup(g.Name, g.Last, g.Read) }

// consumer returns the current fragment's copy of a consumer, adding it if necessary.
func (p *splitter) consumer(c *Consumer) *Consumer {
	if there := p.group.Consumer(c.Name); there != nil {
		return there
	}
	return p.group.NewConsumer(c.Name, c.Seen)
}

// nextOf is like next, for a fragment that fills up in the middle of consumer group g.
func (p *splitter) nextOf(g *Group) bool {
	if p.part.Bytes()+p.group.bytes() < p.size {
		return true
	}
	p.part.SetGroup(p.group)
	p.begin(g)
	return p.next()
}

// Join returns the stream with a fragment appended. ok is false if the fragment is out of order.
func (s *Stream) Join(part *Stream) (joined *Stream, ok bool) {
	joined, ok = s.Edit(), true
	part.blocks.Scan(func(b *block) bool {
		ok = joined.addBlock(b)
		return ok
	})
	if joined.Last.Before(part.Last) {
		joined.Last = part.Last
	}
	joined.Added = part.Added
	joined.MaxDeleted = part.MaxDeleted
	for more := range part.Groups.Scan {
		g := joined.Group(more.Name)
		if g == nil {
			joined.SetGroup(more)
			continue
		}
		g = g.Edit()
		for c := range more.Consumers.Scan {
			if g.Consumer(c.Name) == nil {
				g.NewConsumer(c.Name, c.Seen)
			}
		}
		for e := range more.Pending.Scan {
			g.Deliver(e, g.EditConsumer(e.Consumer))
		}
		joined.SetGroup(g)
	}
	return joined, ok
}
