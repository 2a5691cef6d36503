package vm

import "strings"

// The compiler converts a syntax tree to Go closures. Each closure evaluates one node, so decisions
// about the node are made only once.

type (
	// eval evaluates an expression to one value.
	eval func(fr *frame) Value
	// evalMulti evaluates an expression to any number of values, which are valid until the next
	// call.
	evalMulti func(fr *frame) []Value
	exec      func(fr *frame) signal
)

// block is a compiled list of statements, with their cost in steps, excluding nested blocks.
type block struct {
	stmts []exec
	cost  int64
}

func (b *block) run(fr *frame) signal {
	st := fr.st
	st.fuel -= b.cost
	if st.fuel < 0 {
		st.refuel()
	}
	for _, s := range b.stmts {
		if sig := s(fr); sig != proceed {
			return sig
		}
	}
	return proceed
}

// Compile compiles a chunk. source is its name in Lua's notation, for instance "@user_script". The
// error is a [*SyntaxError].
func Compile(source, text string) (*Proto, error) { return compileChunk(&chunk{source: source}, text) }

// chunk is what the functions compiled from one text have in common.
type chunk struct {
	source string // name of the source, see Compile
	// size is the memory of all the functions, if a script has loaded them. It is 0 for a chunk that states share.
	size int
	mark uint32
}

func compileChunk(of *chunk, text string) (p *Proto, err error) {
	defer func() {
		if r := recover(); r != nil {
			e, ok := r.(*SyntaxError)
			if !ok {
				panic(r)
			}
			err = e
		}
	}()
	return compile(of, parse(chunkName(of.source), text)), nil
}

// Load compiles a chunk for a running script and charges the script for it.
func (st *State) Load(source, text string) (Value, error) {
	st.Spend(len(text))
	size := CompiledSize(text) + len(source)
	st.Charge(size)
	p, err := compileChunk(&chunk{source: strings.Clone(source), size: size}, text)
	if err != nil {
		return Nil, err
	}
	return Value{ref: &Closure{proto: p, id: st.newID()}}, nil
}

// The most memory in bytes that a compiled chunk takes per token, not counting commas, and without any token. Usual
// code takes half as much.
const (
	tokenBytes = 192
	chunkBytes = 512
)

// CompiledSize returns an upper bound on the memory of a compiled text, in bytes.
func CompiledSize(text string) (size int) {
	defer func() {
		r := recover()
		if _, ok := r.(*SyntaxError); r != nil && !ok { // the parser stops at the same error
			panic(r)
		}
	}()
	size = chunkBytes + 2*len(text) // the text, and copies of its strings
	l := lexer{src: text, line: 1}
	for t := l.next(); t.kind != tokenEOF; t = l.next() {
		if t.kind != tokenSymbol || t.text != "," {
			size += tokenBytes
		}
	}
	return size
}

type compiler struct {
	chunk *chunk
	cost  int64 // number of nodes compiled so far in the current block
	depth int   // depth of the current node in the syntax tree
	most  int   // greatest depth so far, which determines how much Go stack the function needs
}

func compile(of *chunk, f *function) *Proto {
	c := &compiler{chunk: of}
	p := &Proto{
		chunk:    of,
		params:   len(f.params),
		vararg:   f.vararg,
		argTable: -1,
		upvalues: f.upvalues,
		slots:    f.slots,
	}
	for _, v := range f.params {
		if v.captured {
			p.captured = append(p.captured, v.slot)
		}
	}
	if f.argTable != nil {
		if !f.hasDots {
			p.argTable = f.argTable.slot
		}
		if f.argTable.captured {
			p.captured = append(p.captured, f.argTable.slot)
		}
	}
	b := c.block(f.body)
	p.body = *b
	p.weight = c.most + 2
	return p
}

// down descends one level in the syntax tree, and updates the block's cost and the maximum depth.
func (c *compiler) down() {
	c.cost++
	c.depth++
	if c.depth > c.most {
		c.most = c.depth
	}
}

func (c *compiler) up() { c.depth-- }

func (c *compiler) block(body []statement) *block {
	outer := c.cost
	c.cost = 1
	b := &block{}
	c.down()
	for _, s := range body {
		b.stmts = append(b.stmts, c.statement(s))
	}
	c.up()
	b.cost = c.cost
	c.cost = outer
	return b
}

func (c *compiler) statement(s statement) exec {
	c.down()
	defer c.up()
	switch s := s.(type) {
	case *localStmt:
		return c.local(s)
	case *assignStmt:
		return c.assign(s)
	case *callStmt:
		call := c.call(s.call)
		return func(fr *frame) signal {
			call(fr)
			return proceed
		}
	case *doStmt:
		return c.block(s.body).run
	case *whileStmt:
		return c.while(s)
	case *repeatStmt:
		return c.repeat(s)
	case *ifStmt:
		return c.ifElse(s)
	case *numericFor:
		return c.numericFor(s)
	case *genericFor:
		return c.genericFor(s)
	case *localFunction:
		slot, captured := s.v.slot, s.v.captured
		f := c.closure(s.f)
		return func(fr *frame) signal {
			if captured {
				// The cell must exist before the closure, because a recursive function captures its own variable.
				fr.regs[slot] = fr.st.newCell(Nil)
				fr.regs[slot].ref.(*cell).v = f(fr)
			} else {
				fr.regs[slot] = f(fr)
			}
			return proceed
		}
	case *returnStmt:
		return c.returns(s)
	case *breakStmt:
		return func(*frame) signal { return breakLoop }
	}
	panic("vm: unknown statement")
}

// declare returns a function that initializes a new local variable.
func declare(v *variable) func(fr *frame, val Value) {
	slot := v.slot
	if v.captured {
		return func(fr *frame, val Value) { fr.regs[slot] = fr.st.newCell(val) }
	}
	return func(fr *frame, val Value) { fr.regs[slot] = val }
}

func (c *compiler) local(s *localStmt) exec {
	if len(s.vars) == 1 && len(s.values) <= 1 {
		value := eval(func(*frame) Value { return Nil })
		if len(s.values) == 1 {
			value = c.expr(s.values[0])
		}
		slot := s.vars[0].slot
		if s.vars[0].captured {
			return func(fr *frame) signal {
				fr.regs[slot] = fr.st.newCell(value(fr))
				return proceed
			}
		}
		return func(fr *frame) signal {
			fr.regs[slot] = value(fr)
			return proceed
		}
	}
	sets := make([]func(*frame, Value), len(s.vars))
	for i, v := range s.vars {
		sets[i] = declare(v)
	}
	values := c.adjusted(s.values, len(s.vars))
	return func(fr *frame) signal {
		m := fr.st.stack.mark()
		vs := values(fr)
		for i, set := range sets {
			set(fr, vs[i])
		}
		fr.st.stack.release(m)
		return proceed
	}
}

// split compiles an expression list. If the last expression may have several values, it is returned as last
// instead of in evals.
func (c *compiler) split(list []expression) (evals []eval, last evalMulti) {
	if len(list) > 0 {
		last = c.multi(list[len(list)-1])
		if last != nil {
			list = list[:len(list)-1]
		}
	}
	return c.exprs(list), last
}

// adjusted compiles an expression list so that it pushes exactly n values on the stack.
func (c *compiler) adjusted(list []expression, n int) evalMulti {
	evals, last := c.split(list)
	return func(fr *frame) []Value {
		vs := fr.st.alloc(max(n, len(evals)))
		for i, e := range evals {
			vs[i] = e(fr)
		}
		if last != nil {
			if rest := last(fr); len(evals) < n {
				copy(vs[len(evals):n], rest)
			}
		}
		return vs
	}
}

// open compiles an expression list so that it pushes all of its values on the stack.
func (c *compiler) open(list []expression) evalMulti {
	evals, last := c.split(list)
	return func(fr *frame) []Value {
		vs := fr.st.alloc(len(evals))
		for i, e := range evals {
			vs[i] = e(fr)
		}
		if last == nil {
			return vs
		}
		rest := last(fr)
		if len(vs) == 0 {
			all := fr.st.alloc(len(rest))
			copy(all, rest)
			return all
		}
		all := fr.st.alloc(len(vs) + len(rest))
		copy(all[copy(all, vs):], rest)
		return all
	}
}

func (c *compiler) exprs(list []expression) []eval {
	evals := make([]eval, len(list))
	for i, e := range list {
		evals[i] = c.expr(e)
	}
	return evals
}

func (c *compiler) returns(s *returnStmt) exec {
	switch len(s.values) {
	case 0:
		return func(fr *frame) signal {
			fr.st.ret = fr.st.ret[:0]
			return returned
		}
	case 1:
		if call, ok := s.values[0].(*callExpr); ok {
			return c.tailCall(call)
		}
		if multi := c.multi(s.values[0]); multi != nil {
			return func(fr *frame) signal {
				fr.st.Return(multi(fr)...)
				return returned
			}
		}
		value := c.expr(s.values[0])
		return func(fr *frame) signal {
			v := value(fr)
			fr.st.ret = append(fr.st.ret[:0], v)
			return returned
		}
	}
	values := c.open(s.values)
	return func(fr *frame) signal {
		m := fr.st.stack.mark()
		vs := values(fr)
		fr.st.ret = append(fr.st.ret[:0], vs...)
		fr.st.stack.release(m)
		return returned
	}
}
