package vm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Limits of [NormalForm], far above any lock script. The analysis could otherwise take exponential time, since
// each statement may double the number of paths and the length of values.
const (
	formBytes = 4 << 10
	formSteps = 200
	formWork  = 2_000 // number of statements on all paths, plus the bytes of computed values
)

// NormalForm executes a script symbolically and returns a canonical description of its commands, conditions and
// return value. Scripts with equal normal forms have the same effects and replies as long as no command fails,
// whatever their formatting, variable names or order of independent conditions.
//
// The leader uses it to replace a client's lock script with a built-in one. Hashes or normalized tokens would
// miss libraries such as redis-semaphore and rueidis, which spell the same script differently.
//
// It returns "" unless the script only calls commands with keys, arguments and constants, compares values and
// adds numbers.
//
// Values are represented as text: a constant, KEYS[n], ARGV[n], a sum in parentheses, or %n for the result of the n-th
// command on the path. For example, the usual script that releases a lock has this form:
//
//	get KEYS[1]; if %1 == ARGV[1] {del KEYS[1]; return 1} else {return 0}
func NormalForm(text string) (form string) {
	if len(text) > formBytes {
		return ""
	}
	defer func() {
		switch r := recover().(type) {
		case nil, unsupported, *SyntaxError:
		default:
			panic(r)
		}
	}()
	f := analyzer{}
	body := parse("", text).body
	return f.block(body, &path{}, func(*path) *step { return f.step("return nil", nil, nil) }).String()
}

// unsupported is the panic value for a script that has no normal form.
type unsupported struct{}

// analyzer computes the normal form of a script.
type analyzer struct{ steps, work int }

// spend counts n units of work, and aborts the analysis if they exceed the limit.
func (f *analyzer) spend(n int) {
	f.work += n
	if f.work > formWork {
		panic(unsupported{})
	}
}

func (f *analyzer) step(what string, next, no *step) *step {
	f.steps++
	if f.steps > formSteps {
		panic(unsupported{})
	}
	return &step{what: what, next: next, no: no}
}

// The analysis follows every path through a script, in continuation-passing style. The type "then" is the
// continuation of a statement. The type "with" is that of an expression, and receives its value.
type (
	then func(p *path) *step
	with func(p *path, v string) *step
)

func (f *analyzer) block(body []statement, p *path, after then) *step {
	if len(body) == 0 {
		return after(p)
	}
	f.spend(1)
	rest := func(p *path) *step { return f.block(body[1:], p, after) }
	switch s := body[0].(type) {
	case *localStmt:
		return f.store(s.vars, s.values, p, rest)
	case *assignStmt:
		vars := make([]*variable, len(s.targets))
		for i, target := range s.targets {
			local, ok := target.(*localExpr)
			if !ok {
				panic(unsupported{})
			}
			vars[i] = local.v
		}
		return f.store(vars, s.values, p, rest)
	case *callStmt:
		return f.value(s.call, p, func(p *path, _ string) *step { return rest(p) })
	case *doStmt:
		return f.block(s.body, p, rest)
	case *ifStmt:
		return f.branch(s, 0, p, rest)
	case *returnStmt:
		if len(s.values) > 1 {
			panic(unsupported{})
		}
		return f.list(s.values, p, func(p *path, values []string) *step {
			return f.step("return "+reply(values), nil, nil)
		})
	}
	panic(unsupported{})
}

// reply returns the values of a return statement as the client gets them.
func reply(values []string) string {
	switch {
	case len(values) == 0 || values[0] == "false":
		return "nil"
	case values[0] == "true":
		return "1"
	}
	return values[0]
}

// store analyses an assignment of values to variables.
func (f *analyzer) store(vars []*variable, values []expression, p *path, rest then) *step {
	if len(values) > len(vars) {
		panic(unsupported{})
	}
	return f.list(values, p, func(p *path, values []string) *step {
		p = p.clone()
		for i, v := range vars {
			p.vars[v] = "nil"
			if i < len(values) {
				p.vars[v] = values[i]
			}
		}
		return rest(p)
	})
}

// branch analyses an if statement from its i-th condition on.
func (f *analyzer) branch(s *ifStmt, i int, p *path, rest then) *step {
	if i == len(s.conds) {
		return f.block(s.other, p, rest)
	}
	return f.value(s.conds[i], p, func(p *path, v string) *step {
		return f.test(v, p, func(p *path) *step { return f.block(s.thens[i], p, rest) },
			func(p *path) *step { return f.branch(s, i+1, p, rest) })
	})
}

func (f *analyzer) list(of []expression, p *path, after func(p *path, values []string) *step) *step {
	if len(of) == 0 {
		return after(p, nil)
	}
	return f.value(of[0], p, func(p *path, first string) *step {
		return f.list(of[1:], p, func(p *path, others []string) *step {
			return after(p, slices.Concat([]string{first}, others))
		})
	})
}

func (f *analyzer) value(e expression, p *path, after with) *step {
	switch e := e.(type) {
	case *constExpr:
		return after(p, constText(e.v))
	case *parenExpr:
		return f.value(e.inner, p, after)
	case *localExpr:
		if v, ok := p.vars[e.v]; ok {
			return after(p, v)
		}
	case *indexExpr:
		return after(p, element(e))
	case *callExpr:
		return f.call(e, p, after)
	case *unaryExpr:
		if e.op != "not" {
			break
		}
		return f.value(e.operand, p, func(p *path, v string) *step {
			yes := func(p *path) *step { return after(p, "false") }
			no := func(p *path) *step { return after(p, "true") }
			return f.test(v, p, yes, no)
		})
	case *binaryExpr:
		return f.binary(e, p, after)
	}
	panic(unsupported{})
}

func constText(v Value) string {
	if s, ok := v.Text(); ok {
		return strconv.Quote(s)
	}
	if n, ok := v.Number(); ok {
		return FormatG(n+0, 17) // -0 is written as 0
	}
	if b, ok := v.Bool(); ok {
		return strconv.FormatBool(b)
	}
	return "nil"
}

// element returns the symbolic value of KEYS[n], ARGV[n], redis.call or redis.pcall. The last two are
// equivalent as long as no command fails.
func element(e *indexExpr) string {
	table, ok := e.object.(*globalExpr)
	key, constant := e.key.(*constExpr)
	if !ok || !constant {
		panic(unsupported{})
	}
	n, isNumber := key.v.Number()
	name, _ := key.v.Text()
	isIndex := isNumber && n >= 1 && n == float64(int(n))
	switch {
	case (table.name == "KEYS" || table.name == "ARGV") && isIndex:
		return table.name + "[" + strconv.Itoa(int(n)) + "]"
	case table.name == "redis" && (name == "call" || name == "pcall"):
		return "redis.call"
	}
	panic(unsupported{})
}

func (f *analyzer) binary(e *binaryExpr, p *path, after with) *step {
	yes, no := func(p *path) *step { return after(p, "true") }, func(p *path) *step { return after(p, "false") }
	if e.op == "and" || e.op == "or" {
		return f.value(e.left, p, func(p *path, left string) *step {
			short := func(p *path) *step { return after(p, left) }
			long := func(p *path) *step { return f.value(e.right, p, after) }
			if e.op == "and" {
				return f.test(left, p, long, short)
			}
			return f.test(left, p, short, long)
		})
	}
	return f.list([]expression{e.left, e.right}, p, func(p *path, v []string) *step {
		a, b := v[0], v[1]
		f.spend(len(a) + len(b))
		switch e.op {
		case "==":
			return f.equal(a, b, p, yes, no)
		case "~=":
			return f.equal(a, b, p, no, yes)
		case "<":
			return f.decide(a+" < "+b, p, yes, no)
		case ">":
			return f.decide(b+" < "+a, p, yes, no)
		case ">=":
			return f.decide(a+" < "+b, p, no, yes)
		case "<=":
			return f.decide(b+" < "+a, p, no, yes)
		case "+":
			return after(p, "("+min(a, b)+" + "+max(a, b)+")") // sorted, so that a + b and b + a have one form
		}
		panic(unsupported{})
	})
}

// equal analyses both outcomes of the comparison of two values.
func (f *analyzer) equal(a, b string, p *path, yes, no then) *step {
	// Canonical operand order: a constant goes on the right.
	if isResult(b) || !isResult(a) && isText(b) && b[0] != '"' {
		a, b = b, a
	}
	// fixed reports whether v is a constant, and not a result, a key, an argument or a sum.
	fixed := func(v string) bool { return !isResult(v) && (!isText(v) || v[0] == '"') && v[0] != '(' }
	switch get := strings.HasPrefix(p.from[a], "get "); {
	case a == b:
		return yes(p)
	case fixed(a) && fixed(b), get && b == "nil": // GET of a missing key returns false, not nil
		return no(p)
	case get && b == "false":
		return f.test(a, p, no, yes)
	case strings.HasPrefix(p.from[a], "setnx ") && b == "0": // SETNX returns only 0 or 1
		return f.decide(a+" == 1", p, no, yes)
	}
	return f.decide(a+" == "+b, p, yes, no)
}

// test analyses both outcomes of a value that is used as a condition.
func (f *analyzer) test(v string, p *path, yes, no then) *step {
	if truth, known := p.truth(v); known {
		if truth {
			return yes(p)
		}
		return no(p)
	}
	s := f.decide(v, p, yes, no)
	// Reduce "if v and v == 'text'" to the comparison alone, which implies that v is true.
	if t := s.next; s.no != nil && s.what == v && t.no != nil {
		other, compared := strings.CutPrefix(t.what, v+" == ")
		if compared && isText(other) {
			return f.choose(t.what, t.next, f.choose(v, t.no, s.no))
		}
	}
	return s
}

// decide analyses both outcomes of a condition, or only one if the outcome is known on this path.
func (f *analyzer) decide(condition string, p *path, yes, no then) *step {
	if truth, known := p.decided[condition]; known {
		if truth {
			return yes(p)
		}
		return no(p)
	}
	is, not := p.clone(), p.clone()
	is.decided[condition] = true
	not.decided[condition] = false
	// A true condition may prove that a key exists: GET has returned a value, or SETNX has returned 1. That lets
	// [analyzer.call] predict the result of a later command on the key.
	v, other, compared := strings.Cut(condition, " == ")
	command, key, _ := strings.Cut(p.from[v], " ")
	found := command == "get" && (!compared || isText(other))
	created := command == "setnx" && other == "1"
	if found || created {
		is.there[key] = true
		is.decided[v] = true
	}
	return f.choose(condition, yes(is), no(not))
}

// choose returns a conditional step, or a plain one if both outcomes continue in the same way.
func (f *analyzer) choose(condition string, yes, no *step) *step {
	if yes.String() == no.String() {
		return yes
	}
	return f.step(condition, yes, no)
}

// call analyses the call of a command.
func (f *analyzer) call(e *callExpr, p *path, after with) *step {
	if e.method != "" || len(e.args) < 2 {
		panic(unsupported{})
	}
	return f.list(append([]expression{e.fn}, e.args...), p, func(p *path, v []string) *step {
		name, err := strconv.Unquote(v[1])
		if v[0] != "redis.call" || err != nil {
			panic(unsupported{})
		}
		name, args := strings.ToLower(name), v[2:]
		for _, arg := range args {
			f.spend(len(arg))
		}
		if name == "set" {
			args = setOptions(args)
		}
		p = p.clone()
		result := fmt.Sprintf("%%%d", len(p.from)+1)
		p.from[result] = name + " " + args[0]
		// DEL and PEXPIRE return 1 for a key that is known to exist. Using that constant gives the same form to a
		// script that returns their result and to one that returns 1.
		switch there := p.there[args[0]]; {
		case name == "get" || name == "pttl":
		case there && (name == "del" && len(args) == 1 || name == "pexpire" && len(args) == 2):
			result = "1"
			fallthrough
		default:
			clear(p.there) // the command may have deleted the key
		}
		return f.step(name+" "+strings.Join(args, " "), after(p, result), nil)
	})
}

// setOptions sorts the options of a SET call into canonical order.
func setOptions(args []string) []string {
	if len(args) < 3 {
		return args
	}
	var options []string
	for rest := args[2:]; len(rest) > 0; rest = rest[1:] {
		option := strings.ToLower(rest[0])
		if option == `"px"` && len(rest) > 1 {
			option += " " + rest[1]
			rest = rest[1:]
		} else if option != `"nx"` {
			panic(unsupported{})
		}
		options = append(options, option)
	}
	slices.Sort(options)
	return slices.Concat(args[:2], options)
}
