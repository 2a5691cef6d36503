package vm

// priorities are the left and the right priority of each binary operator. A higher one binds more tightly. An operator
// whose right priority is the lower one is right-associative.
var priorities = map[string][2]int{
	"or": {1, 1}, "and": {2, 2},
	"<": {3, 3}, ">": {3, 3}, "<=": {3, 3}, ">=": {3, 3}, "~=": {3, 3}, "==": {3, 3},
	"..": {5, 4}, "+": {6, 6}, "-": {6, 6}, "*": {7, 7}, "/": {7, 7}, "%": {7, 7}, "^": {10, 9},
}

const unaryPriority = 8

func (p *parser) exprList() []expression {
	list := []expression{p.expr()}
	for p.accept(",") {
		list = append(list, p.expr())
	}
	return list
}

func (p *parser) expr() expression { return p.subExpr(0) }

// subExpr parses an expression whose binary operators have a higher priority than limit.
func (p *parser) subExpr(limit int) expression {
	p.enter()
	var left expression
	if p.is("not") || p.is("-") || p.is("#") {
		op := p.tok.text
		p.advance()
		operand := p.subExpr(unaryPriority)
		left = p.unary(op, operand)
	} else {
		left = p.simple()
	}
	for p.tok.kind == tokenWord || p.tok.kind == tokenSymbol {
		op := p.tok.text
		prio, ok := priorities[op]
		if !ok || prio[0] <= limit {
			break
		}
		p.advance()
		right := p.subExpr(prio[1])
		left = p.binary(op, left, right)
	}
	p.leave()
	return left
}

func (p *parser) unary(op string, operand expression) expression {
	if c, ok := operand.(*constExpr); ok && op == "-" {
		if f, ok := c.v.Number(); ok {
			return &constExpr{Num(-f)}
		}
	}
	return &unaryExpr{op: op, operand: operand, line: p.lastLine, depth: p.deeper(operand)}
}

// binary builds a binary expression, folding constant operands like C Lua's compiler. It does not fold a
// division by 0, or a NaN result.
func (p *parser) binary(op string, left, right expression) expression {
	l, okl := left.(*constExpr)
	r, okr := right.(*constExpr)
	if okl && okr {
		a, oka := l.v.Number()
		b, okb := r.v.Number()
		dividesByZero := b == 0 && (op == "/" || op == "%")
		if fold := foldable[op]; oka && okb && fold != nil && !dividesByZero {
			if f := fold.fn(a, b); f == f {
				return &constExpr{Num(f)}
			}
		}
	}
	return &binaryExpr{op: op, left: left, right: right, line: p.lastLine, depth: p.deeper(left, right)}
}

var foldable = map[string]*arithOp{"+": opAdd, "-": opSub, "*": opMul, "/": opDiv, "%": opMod, "^": opPow}

func (p *parser) simple() expression {
	switch p.tok.kind {
	case tokenNumber:
		f := p.tok.num
		p.advance()
		return &constExpr{Num(f)}
	case tokenString:
		s := p.tok.text
		p.advance()
		return &constExpr{Const(s)}
	}
	switch {
	case p.accept("nil"):
		return &constExpr{}
	case p.accept("true"):
		return &constExpr{Bool(true)}
	case p.accept("false"):
		return &constExpr{Bool(false)}
	case p.is("..."):
		if !p.fn.vararg {
			p.syntax("cannot use '...' outside a vararg function")
		}
		p.fn.hasDots = true
		p.advance()
		return &varargExpr{}
	case p.is("{"):
		return p.table()
	case p.is("function"):
		line := p.tok.line
		p.advance()
		return p.functionBody(false, line)
	}
	return p.suffixed()
}

func (p *parser) primary() expression {
	switch {
	case p.is("("):
		line := p.tok.line
		p.advance()
		e := p.expr()
		p.match(")", "(", line)
		return &parenExpr{inner: e, depth: p.deeper(e)}
	case p.tok.kind == tokenName:
		name := p.name()
		return p.resolve(name, p.lastLine)
	}
	p.syntax("unexpected symbol")
	return nil
}

// suffixed parses a variable, a call, or an expression in parentheses.
func (p *parser) suffixed() expression {
	e := p.primary()
	for {
		switch {
		case p.accept("."):
			e = p.index(e, &constExpr{Const(p.name())})
		case p.accept("["):
			key := p.expr()
			p.expect("]")
			e = p.index(e, key)
		case p.accept(":"):
			e = p.call(e, p.name())
		case p.is("(") || p.is("{") || p.tok.kind == tokenString:
			e = p.call(e, "")
		default:
			return e
		}
	}
}

func (p *parser) call(fn expression, method string) expression {
	line := p.tok.line
	var args []expression
	switch {
	case p.tok.kind == tokenString:
		args = []expression{&constExpr{Const(p.tok.text)}}
		p.advance()
	case p.is("{"):
		args = []expression{p.table()}
	case p.is("("):
		if line != p.lastLine {
			p.syntax("ambiguous syntax (function call x new statement)")
		}
		p.advance()
		if !p.is(")") {
			args = p.exprList()
		}
		p.match(")", "(", line)
		if len(args) > 0 {
			p.fixLine(args[len(args)-1])
		}
	default:
		p.syntax("function arguments expected")
	}
	return &callExpr{fn: fn, method: method, args: args, line: line, depth: max(p.deeper(fn), p.deeper(args...))}
}

func (p *parser) table() expression {
	line := p.tok.line
	p.expect("{")
	t := &tableExpr{line: line}
	for !p.is("}") {
		switch {
		case p.tok.kind == tokenName && p.lookahead().text == "=" && p.lookahead().kind == tokenSymbol:
			key := &constExpr{Const(p.name())}
			p.advance()
			t.field(key, p.expr())
		case p.is("["):
			p.advance()
			key := p.expr()
			p.expect("]")
			p.expect("=")
			t.field(key, p.expr())
		default:
			t.items = append(t.items, p.expr())
			t.order = append(t.order, true)
		}
		if !p.accept(",") && !p.accept(";") {
			break
		}
	}
	p.match("}", "{", line)
	if n := len(t.order); n > 0 && t.order[n-1] {
		p.fixLine(t.items[len(t.items)-1])
	}
	t.depth = max(p.deeper(t.items...), p.deeper(t.keys...), p.deeper(t.values...))
	return t
}

func (t *tableExpr) field(key, value expression) {
	t.keys = append(t.keys, key)
	t.values = append(t.values, value)
	t.order = append(t.order, false)
}

// functionBody parses parameters and a body. The keyword function has already been read.
func (p *parser) functionBody(method bool, line int) *functionExpr {
	f := &function{parent: p.fn, line: line}
	p.fn = f
	p.expect("(")
	if method {
		f.params = append(f.params, p.declare("self"))
	}
	for !p.is(")") {
		if p.accept("...") {
			f.vararg = true
			break
		}
		f.params = append(f.params, p.declare(p.name()))
		if !p.accept(",") {
			break
		}
		if !p.is("...") && p.tok.kind != tokenName {
			p.syntax("<name> or '...' expected")
		}
	}
	// For programs written for Lua 5.0, a vararg function has a local "arg" with a table of its extra arguments. The
	// table is built only if the body does not use "...".
	if f.vararg {
		f.argTable = p.declare("arg")
	}
	p.expect(")")
	f.body = p.block()
	p.match("end", "function", line)
	p.fn = f.parent
	return &functionExpr{f: f, line: p.lastLine}
}

func (p *parser) index(object, key expression) expression {
	return &indexExpr{object: object, key: key, line: p.lastLine, depth: p.deeper(object, key)}
}

// deeper returns the depth of an expression with these parts, and limits it, because later passes
// over the tree are recursive. The limit on nesting in the source does not suffice, since a chain
// of left-associative operators is deep without being nested.
func (p *parser) deeper(parts ...expression) int {
	depth := 0
	for _, e := range parts {
		depth = max(depth, depthOf(e))
	}
	if depth >= maxChain {
		p.fail("", "chunk has too many syntax levels")
	}
	return depth + 1
}

func depthOf(e expression) int {
	switch e := e.(type) {
	case *indexExpr:
		return e.depth
	case *callExpr:
		return e.depth
	case *binaryExpr:
		return e.depth
	case *unaryExpr:
		return e.depth
	case *parenExpr:
		return e.depth
	case *tableExpr:
		return e.depth
	}
	return 0
}

// fixLine sets the line of a variable to that of the previous token. The reference compiler loads
// the last variable of a list only after it has seen the end of the list.
func (p *parser) fixLine(e expression) {
	switch e := e.(type) {
	case *globalExpr:
		e.line = p.lastLine
	case *indexExpr:
		e.line = p.lastLine
	}
}
