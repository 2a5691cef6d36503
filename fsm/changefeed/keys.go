package changefeed

// changedKeys holds the [Feed] of one database: a linked list of keys in order of their last change.
// Elements are allocated in blocks and linked by index instead of by pointer, to spare the garbage collector: a
// million keys may accumulate while the mirror target is unreachable.
type changedKeys struct {
	byName      map[string]position
	first, last position
	blocks      [][]changedKey
	free        position         // head of the free list, linked through next
	atTarget    map[string]Image // old values of some keys, which the mirror's Redis still has
}

// position is the index of an element across all blocks. 0 means none.
type position int32

type changedKey struct {
	Change
	self, prev, next position
}

// blockKeys is the number of elements in a block.
const blockKeys = 1 << 10

func (d *changedKeys) at(s position) *changedKey { return &d.blocks[s/blockKeys][s%blockKeys] }

// all reports whether the whole database is marked as changed. That mark is always the oldest change.
func (d *changedKeys) all() bool { return d.first != 0 && d.at(d.first).All }

// add inserts a change before next, or appends it if next is 0.
func (d *changedKeys) add(ch Change, next position) {
	k := d.take()
	k.Change = ch
	d.link(k, next)
	if ch.All {
		return
	}
	if d.byName == nil {
		d.byName = map[string]position{}
	}
	d.byName[ch.Key] = k.self
}

// remove removes an element. It frees the blocks when the list becomes empty.
func (d *changedKeys) remove(k *changedKey) {
	d.unlink(k)
	if !k.All {
		delete(d.byName, k.Key)
		delete(d.atTarget, k.Key)
	}
	*k = changedKey{self: k.self, next: d.free}
	d.free = k.self
	if d.first == 0 && len(d.blocks) > 1 {
		*d = changedKeys{}
	}
}

// take allocates a list element, from the free list if possible.
func (d *changedKeys) take() *changedKey {
	if d.free == 0 {
		block := make([]changedKey, blockKeys)
		first := position(len(d.blocks) * blockKeys)
		d.blocks = append(d.blocks, block)
		for i := range block {
			if self := first + position(i); self != 0 {
				block[i].self = self
				block[i].next = d.free
				d.free = self
			}
		}
	}
	k := d.at(d.free)
	d.free = k.next
	return k
}

// keep stores the old value of a key, which the mirror's Redis still has, so that a diff can be sent.
func (d *changedKeys) keep(key string, e Image) {
	if e == nil {
		return
	}
	if d.atTarget == nil {
		d.atTarget = map[string]Image{}
	}
	d.atTarget[key] = e
}

// link puts k before next, or at the end if next is 0.
func (d *changedKeys) link(k *changedKey, next position) {
	k.next = next
	k.prev = d.last
	if next != 0 {
		k.prev, d.at(next).prev = d.at(next).prev, k.self
	} else {
		d.last = k.self
	}
	if k.prev != 0 {
		d.at(k.prev).next = k.self
	} else {
		d.first = k.self
	}
}

func (d *changedKeys) unlink(k *changedKey) {
	if k.prev != 0 {
		d.at(k.prev).next = k.next
	} else {
		d.first = k.next
	}
	if k.next != 0 {
		d.at(k.next).prev = k.prev
	} else {
		d.last = k.prev
	}
}
