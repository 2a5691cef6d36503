package vm

import "strconv"

// memory accounts for the memory that a run has allocated. When the total reaches the limit, the VM measures
// how much is still reachable. Freeing memory is left to Go's garbage collector.
type memory struct {
	limit  int // Limits.Small until the run has entered the gate, and then Limits.Memory
	used   int // reachable bytes at the last measurement, plus all allocated since
	pinned int // bytes that libraries hold outside of the stack
	epoch  uint32
}

const (
	stringBytes  = 48
	closureBytes = 80
	cellBytes    = 32
)

func (m *memory) reset(limit int) {
	m.limit = limit
	m.used = 0
	m.pinned = 0
}

// Charge accounts for n bytes about to be allocated, and aborts the run if they exceed the limit.
func (st *State) Charge(n int) {
	st.used += n
	if st.used > st.limit {
		st.measure(n)
	}
}

// measure computes the reachable memory. It aborts the run unless a quarter of the limit is free, because the
// next measurement would otherwise follow too soon.
func (st *State) measure(n int) {
	most := st.limits.Memory
	if n > most {
		st.outOfMemory()
	}
	live := st.reachable() + st.pinned + n
	if live > most-most/4 {
		st.outOfMemory()
	}
	if live > st.limit-st.limit/4 {
		if err := st.limits.Gate.Enter(st.ctx, st.deadline); err != nil {
			st.abort(err.Error())
		}
		st.limit = most
	}
	st.used = live
}

func (st *State) outOfMemory() {
	st.abort("script ran out of memory: it exceeded its limit of " + strconv.Itoa(st.limits.Memory) + " bytes")
}

// Pin counts n bytes that a library function holds as reachable. Call it with -n when the function no longer
// needs them.
func (st *State) Pin(n int) {
	st.pinned += n
	if n > 0 {
		st.Charge(n)
	}
}

// reachable returns the number of bytes that the run can still reach.
func (st *State) reachable() int {
	st.epoch++
	w := walker{epoch: st.epoch}
	w.table(st.Globals)
	w.table(st.Strings)
	for i := 0; i < st.stack.at; i++ {
		w.values(st.stack.segments[i])
		w.bytes += len(st.stack.segments[i]) * valueBytes
	}
	w.values(st.stack.segments[st.stack.at][:st.stack.top])
	w.values(st.ret)
	w.values(st.tailArgs)
	for _, fr := range st.frames[:st.depth] {
		if fr.fn != nil {
			w.value(Value{ref: fr.fn})
		}
	}
	for len(w.todo) > 0 {
		t := w.todo[len(w.todo)-1]
		w.todo = w.todo[:len(w.todo)-1]
		w.contents(t)
	}
	return w.bytes
}

// walker adds up the memory of reachable objects, like the mark phase of a garbage collector. Each measurement has a
// new epoch, and an object whose mark equals it has been counted. So marks never need to be cleared.
type walker struct {
	epoch uint32
	bytes int
	todo  []Value // tables, closures and cells whose contents have not been visited yet
}

func (w *walker) values(vs []Value) {
	for i := range vs {
		w.value(vs[i])
	}
}

func (w *walker) table(t *Table) {
	if t != nil {
		w.value(Value{ref: t})
	}
}

func (w *walker) value(v Value) {
	switch x := v.ref.(type) {
	case *String:
		if !x.shared && x.mark != w.epoch {
			x.mark = w.epoch
			w.bytes += stringBytes + len(x.s)
		}
	case *Table:
		if !x.shared && x.mark != w.epoch {
			x.mark = w.epoch
			w.bytes += tableBytes + len(x.array)*valueBytes + len(x.nodes)*nodeBytes
			w.todo = append(w.todo, v)
		}
	case *Closure:
		if x.mark != w.epoch {
			x.mark = w.epoch
			w.bytes += closureBytes + len(x.up)*8
			w.chunk(x.proto.chunk)
			w.todo = append(w.todo, v)
		}
	case *Native:
		if x.held != nil && x.mark != w.epoch {
			x.mark = w.epoch
			w.bytes += closureBytes + len(x.held)*valueBytes
			w.todo = append(w.todo, v)
		}
	case *cell:
		if x.mark != w.epoch {
			x.mark = w.epoch
			w.bytes += cellBytes
			w.todo = append(w.todo, v)
		}
	}
}

func (w *walker) chunk(c *chunk) {
	if c.size > 0 && c.mark != w.epoch {
		c.mark = w.epoch
		w.bytes += c.size
	}
}

func (w *walker) contents(v Value) {
	switch x := v.ref.(type) {
	case *Table:
		w.values(x.array)
		for i := range x.nodes {
			if n := &x.nodes[i]; !n.val.IsNil() {
				w.value(n.key)
				w.value(n.val)
			}
		}
		w.table(x.meta)
	case *Closure:
		for _, c := range x.up {
			w.value(Value{ref: c})
		}
	case *Native:
		w.values(x.held)
	case *cell:
		w.value(x.v)
	}
}

// Used returns the approximate memory use of the run, including garbage since the last measurement.
func (st *State) Used() int { return st.used }
