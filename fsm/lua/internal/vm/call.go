package vm

// Closure is a Lua function with its upvalues.
type Closure struct {
	proto *Proto
	up    []*cell
	id    uint32 // fake address that tostring prints
	mark  uint32
}

// Native is a Go function. Its arguments are valid until it returns. It returns the result of
// [State.Return].
type Native struct {
	fn   func(st *State, args []Value) []Value
	held []Value // values that the function keeps alive; nil for functions that states share
	mark uint32
}

// cell contains a variable that a closure shares with the function that declares it.
type cell struct {
	v    Value
	mark uint32
}

// Proto is a compiled function.
type Proto struct {
	chunk    *chunk
	params   int
	slots    int   // number of registers, which hold the parameters and local variables
	captured []int // parameters that live in cells
	vararg   bool
	argTable int // register of the table `arg` of older Lua versions, -1 if there is none
	upvalues []upvalue
	body     block
	weight   int // estimate of the Go stack that a call uses, from the depth of the syntax tree
}

// upvalue locates a variable that a new closure captures: in the registers of the enclosing function, or among
// that function's upvalues.
type upvalue struct {
	name  string
	local bool
	index int
}

// signal is the control flow that follows a statement, such as break or return.
type signal int

const (
	proceed signal = iota
	breakLoop
	returned   // the results are in State.ret
	tailCalled // the function to call is in State.tailFn, and its arguments in State.tailArgs
)

// nativeWeight is the equivalent of Proto.weight for a Go function.
const nativeWeight = 6

// Call calls f on behalf of a library function. The results are valid until the next call.
func (st *State) Call(f Value, args ...Value) []Value {
	m := st.stack.mark()
	a := st.alloc(len(args) + 1)
	a[0] = f
	copy(a[1:], args)
	rets := st.call(f, a[1:], nil)
	st.stack.release(m)
	return rets
}

// call calls a function, or a value with the metamethod __call. at is the calling expression, for error texts. It is
// nil if Go code makes the call, in which case a Lua function counts toward maxNested.
func (st *State) call(f Value, args []Value, at *site) []Value {
	switch fn := f.ref.(type) {
	case *Native:
		return st.callNative(fn, args)
	case *Closure:
		if at == nil {
			st.nest()
			rets := st.callLua(fn, args)
			st.nested--
			return rets
		}
		return st.callLua(fn, args)
	}
	meta := st.metafield(f, metaCall)
	if meta.IsNil() || !meta.IsFunction() {
		st.typeError("call", f, at)
	}
	all := st.alloc(len(args) + 1)
	all[0] = f
	copy(all[1:], args)
	return st.call(meta, all, at)
}

// nest counts a call from a library function back into Lua code, and enforces maxNested.
func (st *State) nest() {
	if st.nested >= maxNested {
		st.fail("C stack overflow")
	}
	st.nested++
}

func (st *State) callNative(fn *Native, args []Value) []Value {
	fr := st.push(nil, nativeWeight)
	fr.regs = nil
	fr.varargs = nil
	st.Spend(stepsPerCall)
	rets := fn.fn(st, args)
	st.pop(nativeWeight)
	return rets
}

// callLua calls a Lua function. Tail calls must not grow the stack, so a body that ends with one does not make the call
// itself. It returns tailCalled, and the loop here runs the next function in the same frame.
func (st *State) callLua(fn *Closure, args []Value) []Value {
	weight := fn.proto.weight
	fr := st.push(fn, weight)
	m := st.stack.mark()
	for {
		st.enter(fr, fn.proto, args)
		sig := fn.proto.body.run(fr)
		if sig != tailCalled {
			if sig == proceed {
				st.ret = st.ret[:0]
			}
			st.stack.release(m)
			st.pop(weight)
			return st.ret
		}
		fn = st.tailFn
		st.stack.release(m)
		args = st.alloc(len(st.tailArgs))
		copy(args, st.tailArgs)
		if more := fn.proto.weight - weight; more > 0 {
			if st.weight+more > maxWeight {
				st.fail("stack overflow")
			}
			st.weight += more
			weight += more
		}
		fr.fn = fn
		fr.site = nil
		fr.tails++
	}
}

// enter allocates the registers of a call and stores the arguments in them.
func (st *State) enter(fr *frame, p *Proto, args []Value) {
	st.Spend(stepsPerCall)
	regs := st.alloc(p.slots)
	fr.regs = regs
	fr.varargs = nil
	copy(regs[:p.params], args)
	if p.vararg && len(args) > p.params {
		fr.varargs = args[p.params:]
	}
	for _, i := range p.captured {
		regs[i] = st.newCell(regs[i])
	}
	if p.argTable >= 0 {
		t := st.NewTable(len(fr.varargs), 1)
		copy(t.array, fr.varargs)
		t.put(st, constN, Int(len(fr.varargs)))
		if v := (Value{ref: t}); isCell(regs[p.argTable]) {
			regs[p.argTable].ref.(*cell).v = v
		} else {
			regs[p.argTable] = v
		}
	}
}

var constN = Const("n")

func isCell(v Value) bool {
	_, ok := v.ref.(*cell)
	return ok
}

func (st *State) newCell(v Value) Value {
	st.Charge(cellBytes)
	return Value{ref: &cell{v: v}}
}

// PCall calls a function and catches an error that it raises. The results are valid until the next
// call. It does not catch an [*Abort].
func (st *State) PCall(f Value, args []Value) (rets []Value, caught *Error) {
	// An error is a Go panic, which skips the cleanup of the calls that it unwinds. So save what they would restore.
	depth := st.depth
	weight := st.weight
	nested := st.nested
	pinned := st.pinned
	m := st.stack.mark()
	st.nest()
	defer func() {
		if r := recover(); r != nil {
			e, ok := r.(*Error)
			if !ok {
				panic(r)
			}
			st.depth = depth
			st.weight = weight
			st.nested = nested
			st.pinned = pinned
			st.stack.release(m)
			caught = e
		}
	}()
	rets = st.call(f, args, &site{}) // with a nil site, the call would count toward maxNested twice
	st.nested--
	st.stack.release(m)
	return rets, nil
}
