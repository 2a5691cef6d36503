package vm

import "math"

func (c *compiler) while(s *whileStmt) exec {
	cond, cost := c.condition(s.cond)
	body := c.block(s.body)
	body.cost += cost
	return func(fr *frame) signal {
		for cond(fr).Truth() {
			switch sig := body.run(fr); sig {
			case breakLoop:
				return proceed
			case returned, tailCalled:
				return sig
			}
		}
		return proceed
	}
}

func (c *compiler) repeat(s *repeatStmt) exec {
	body := c.block(s.body)
	cond, cost := c.condition(s.cond)
	body.cost += cost
	return func(fr *frame) signal {
		for {
			switch sig := body.run(fr); sig {
			case breakLoop:
				return proceed
			case returned, tailCalled:
				return sig
			}
			if cond(fr).Truth() {
				return proceed
			}
		}
	}
}

func (c *compiler) ifElse(s *ifStmt) exec {
	conds := make([]eval, len(s.conds))
	thens := make([]*block, len(s.conds))
	for i := range s.conds {
		conds[i] = c.expr(s.conds[i])
		thens[i] = c.block(s.thens[i])
	}
	other := c.block(s.other)
	if len(conds) == 1 {
		cond := conds[0]
		then := thens[0]
		hasOther := len(s.other) > 0
		return func(fr *frame) signal {
			if cond(fr).Truth() {
				return then.run(fr)
			}
			if hasOther {
				return other.run(fr)
			}
			return proceed
		}
	}
	return func(fr *frame) signal {
		for i, cond := range conds {
			if cond(fr).Truth() {
				return thens[i].run(fr)
			}
		}
		return other.run(fr)
	}
}

func (c *compiler) numericFor(s *numericFor) exec {
	start, limit := c.expr(s.start), c.expr(s.limit)
	step := eval(func(*frame) Value { return Num(1) })
	if s.step != nil {
		step = c.expr(s.step)
	}
	set := declare(s.v)
	body := c.block(s.body)
	at := &site{line: s.line}
	return func(fr *frame) signal {
		from := loopNumber(fr, at, start, "initial")
		to := loopNumber(fr, at, limit, "limit")
		by := loopNumber(fr, at, step, "step")
		if math.IsNaN(by) || pastLimit(from, to, by) {
			return proceed
		}
		for i := from; ; {
			set(fr, Num(i))
			switch sig := body.run(fr); sig {
			case breakLoop:
				return proceed
			case returned, tailCalled:
				return sig
			}
			i += by
			if pastLimit(i, to, by) {
				return proceed
			}
		}
	}
}

// pastLimit reports whether a numeric for loop ends at i. The comparisons are negated so that NaN as i or as the
// limit ends it.
func pastLimit(i, limit, step float64) bool {
	return (step > 0 && !(i <= limit)) || (step <= 0 && !(limit <= i))
}

func loopNumber(fr *frame, at *site, e eval, what string) float64 {
	f, ok := e(fr).ToNumber()
	if !ok {
		fr.site = at
		if what == "initial" {
			fr.st.fail("'for' initial value must be a number")
		}
		fr.st.fail("'for' %s must be a number", what)
	}
	return f
}

// genericFor compiles "for vars in values". The values fill three hidden registers: an iterator function, its state,
// and a control value. Each round calls the function with the other two, and its first result is the next control
// value.
func (c *compiler) genericFor(s *genericFor) exec {
	values := c.adjusted(s.values, 3)
	sets := make([]func(*frame, Value), len(s.vars))
	for i, v := range s.vars {
		sets[i] = declare(v)
	}
	body := c.block(s.body)
	base := s.base
	at := &site{line: s.line}
	return func(fr *frame) signal {
		st := fr.st
		m := st.stack.mark()
		hidden := fr.regs[base : base+3]
		copy(hidden, values(fr))
		st.stack.release(m)
		for {
			args := st.alloc(2)
			args[0], args[1] = hidden[1], hidden[2]
			fr.site = at
			rets := st.call(hidden[0], args, at)
			st.stack.release(m)
			if len(rets) == 0 || rets[0].IsNil() {
				return proceed
			}
			hidden[2] = rets[0]
			for i, set := range sets {
				if i < len(rets) {
					set(fr, rets[i])
				} else {
					set(fr, Nil)
				}
			}
			switch sig := body.run(fr); sig {
			case breakLoop:
				return proceed
			case returned, tailCalled:
				return sig
			}
		}
	}
}

// condition compiles the condition of a loop, and returns its cost in steps. A block is charged each time it starts, so
// the caller adds that cost to the loop's body, to have it charged in every round.
func (c *compiler) condition(e expression) (eval, int64) {
	before := c.cost
	cond := c.expr(e)
	return cond, c.cost - before
}
