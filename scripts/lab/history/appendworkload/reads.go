package appendworkload

import (
	"slices"
	"time"

	"phonond/scripts/lab/history"
)

// read reads k with a randomly chosen command, often together with other keys.
func (c *client) read(k key) {
	cell := k.cell
	switch way := c.rng.IntN(10); {
	case way < 5 || k.expired != 0:
		c.send(single(k.read()))
	case way == 5:
		c.send(multi(k.read(), pick(c.rng, cell.strings(k.tag)).read()))
	case way == 6:
		c.send(single(pick(c.rng, cell.strings(k.tag)).read()), single(k.read()))
	case k.name == listName:
		c.readTogether([]key{k, pick(c.rng, cell.keys())})
	case way == 7:
		c.send(single(cell.mget(k.tag)))
	default:
		named := k.tag
		if !cell.split.Load() {
			named = pick(c.rng, []string{cell.everywhere, cell.everywhere, cell.other})
		}
		r := single(cell.sort(c.rng, named, k.tag))
		c.send(r)
		if r.answered() && len(r.reply.Elems) == 0 {
			c.do(append([]string{"SADD", indexKey(named)}, stringNames...)...)
		}
	}
}

// readTogether reads keys in one transaction.
func (c *client) readTogether(keys []key) {
	var steps []step
	for _, k := range keys[0].cell.together(c.rng, keys) {
		steps = append(steps, k.read())
	}
	if c.rng.IntN(4) == 0 {
		c.send(script(true, steps...))
	} else {
		c.send(multi(steps...))
	}
}

// target returns one of keys, preferring everywhere keys.
func (c *client) target(keys []key) key {
	if local := slices.DeleteFunc(slices.Clone(keys), func(k key) bool { return !k.isEverywhere() }); len(local) > 0 {
		keys = local
	}
	return pick(c.rng, keys)
}

// probe reads a key of write t through all nodes concurrently. Some client has observed t, so every node must
// show it.
func (w *Workload) probe(t *txn) {
	if t.written[0].cell == nil { // t is a lock grant, whose key only the holder reads
		return
	}
	for _, node := range w.o.Nodes {
		w.spawn(node, probeSlots, func(c *client) { c.read(c.target(t.written)) })
	}
}

const (
	// pollers is how many clients poll the keys of a write; each polls at most maxPolls times.
	pollers, maxPolls = 2, 6
	// maxLatency caps the estimate of how long a write takes, so that an outage does not slow the polls after it.
	maxLatency = 500 * time.Millisecond
)

// write sends a request that appends, while other clients poll its keys.
func (c *client) write(r *request) {
	c.begin(r)
	c.finishWrite(r)
}

// finishWrite is like write, for a request that was already passed to begin.
func (c *client) finishWrite(r *request) {
	w, t := c.w, r.txn
	for range pollers {
		w.spawn(pick(c.rng, w.o.Nodes), pollSlots, func(c *client) { c.poll(t, time.Duration(w.latency.Load())) })
	}
	c.finish(r)
	if r.answered() {
		w.latency.Store((3*w.latency.Load() + int64(min(t.Return-t.Call, maxLatency))) / 4)
	}
}

// poll reads the keys of write t for about the duration span, or until a client observes t or t is rejected.
func (c *client) poll(t *txn, span time.Duration) {
	for range maxPolls {
		if !c.w.pause(upTo(c.rng, 2*span/maxPolls)) || c.err != nil || c.w.isDecided(t) {
			return
		}
		if len(t.written) > 1 && c.rng.IntN(2) == 0 {
			c.readTogether(t.written)
		} else {
			c.read(pick(c.rng, t.written))
		}
	}
}

func (w *Workload) isDecided(t *txn) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return t.revealed || t.Outcome != history.Unknown
}

// readOnAllNodes reads the keys of a cell through every node, whether or not they have changed recently.
func (c *client) readOnAllNodes() {
	keys := c.w.cell().keys()
	for _, node := range c.w.o.Nodes {
		c.w.spawn(node, probeSlots, func(c *client) {
			for range 3 {
				c.read(c.target(keys))
			}
		})
	}
}

// readOnlySession reads, and sometimes writes, after READONLY. Its reads may be stale within the bound, but
// must be atomic and monotonic and include the connection's own writes.
func (c *client) readOnlySession() {
	if c.do("READONLY").Str != "OK" {
		return
	}
	c.session = map[string]*txn{}
	cell := c.w.cell()
	// Some sessions outlast the bound without a write, which would send their later reads to the leader.
	steps, first := 12, 0
	if c.rng.IntN(4) == 0 {
		steps = int(4 * c.w.o.Staleness / c.w.o.Interval)
		first = 1
	}
	for range steps {
		keys := cell.some(c.rng, 2)
		switch first + c.rng.IntN(8) {
		case 0:
			c.send(single(keys[0].append(c.w.newValue())))
			c.read(keys[0])
		case 1, 2:
			c.readTogether(keys)
		default:
			c.read(keys[0])
		}
		if c.err != nil || !c.w.pause(upTo(c.rng, c.w.o.Interval)) {
			return
		}
	}
}
