package fsm

// split splits a stream into fragments that [stream.join] reassembles, and calls f for each until f returns
// false. Every fragment but the last has at least size bytes. The last carries the stream's last id and
// counters.
func (s stream) split(size int64, f func(part object) bool) {
	p := streamParts{part: newStream(), size: size, yield: f}
	s.blocks.Scan(func(b *streamBlock) bool {
		p.part.addBlock(b)
		p.part.last = b.last
		return p.next()
	})
	s.groups.Scan(func(g *streamGroup) bool {
		p.begin(g)
		g.consumers.Scan(func(c *streamConsumer) bool {
			p.consumer(c)
			return p.nextOf(g)
		})
		g.pending.Scan(func(e pendingEntry) bool {
			p.group.deliver(e, p.consumer(g.consumer(e.consumer)))
			return p.nextOf(g)
		})
		p.part.setGroup(p.group)
		return !p.stopped
	})
	if !p.stopped {
		p.part.added, p.part.last, p.part.maxDeleted = s.added, s.last, s.maxDeleted
		f(p.part)
	}
}

// streamParts builds the fragments into which a backup splits a stream.
type streamParts struct {
	part    stream
	group   *streamGroup // consumer group being added; not yet in the current fragment
	size    int64
	yield   func(part object) bool
	stopped bool
}

// next starts a new fragment if the current one is full. It returns false if yield has returned false.
func (p *streamParts) next() bool {
	if p.part.bytes() >= p.size {
		p.stopped = !p.yield(p.part)
		p.part = newStream()
	}
	return !p.stopped
}

func (p *streamParts) begin(g *streamGroup) { p.group = newStreamGroup(g.name, g.last, g.read) }

// consumer returns the current fragment's copy of a consumer, adding it if necessary.
func (p *streamParts) consumer(c *streamConsumer) *streamConsumer {
	if there := p.group.consumer(c.name); there != nil {
		return there
	}
	return p.group.newConsumer(c.name, c.seen)
}

// nextOf is like next, for a fragment that fills up in the middle of consumer group g.
func (p *streamParts) nextOf(g *streamGroup) bool {
	if p.part.bytes()+p.group.bytes() < p.size {
		return true
	}
	p.part.setGroup(p.group)
	p.begin(g)
	return p.next()
}

// join returns the stream with a fragment appended. ok is false if the fragment is out of order.
func (s stream) join(part stream) (joined stream, ok bool) {
	joined, ok = s.edit(), true
	part.blocks.Scan(func(b *streamBlock) bool {
		ok = joined.addBlock(b)
		return ok
	})
	if joined.last.before(part.last) {
		joined.last = part.last
	}
	joined.added, joined.maxDeleted = part.added, part.maxDeleted
	for more := range part.groups.Scan {
		g := joined.group(more.name)
		if g == nil {
			joined.setGroup(more)
			continue
		}
		g = g.edit()
		for c := range more.consumers.Scan {
			if g.consumer(c.name) == nil {
				g.newConsumer(c.name, c.seen)
			}
		}
		for e := range more.pending.Scan {
			g.deliver(e, g.editConsumer(e.consumer))
		}
		joined.setGroup(g)
	}
	return joined, ok
}
