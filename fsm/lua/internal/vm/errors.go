package vm

import (
	"fmt"
	"strconv"
	"strings"
)

// Error is an error that a script has raised. Its value may have any type.
type Error struct {
	Value Value
	At    Position
}

// Position is a place in a script's source. Line is 0 if the place is unknown.
type Position struct {
	Source string
	Line   int
}

func (e *Error) Error() string {
	s, ok := e.Value.ToText()
	if !ok {
		return "error object is a " + e.Value.Type() + " value"
	}
	return s
}

// Abort is an error that terminates a run. Scripts cannot catch it.
type Abort struct {
	Reason string
	At     Position
}

// abort terminates the run with an [*Abort].
func (st *State) abort(reason string) { panic(&Abort{Reason: reason, At: st.raised()}) }

func (a *Abort) Error() string { return a.Reason }

// Aborted reports whether a result of [State.Protect] is an [Abort].
func Aborted(err error) bool {
	_, aborted := err.(*Abort)
	return aborted
}

// site describes an expression that calls a function or may fail, for error texts.
type site struct {
	line int
	kind string // kind of variable, such as "global" or "local"; "" if the expression has no name
	name string
}

// where returns the source position at a call stack level. Level 1 is the caller of the running library
// function.
func (st *State) where(level int) Position {
	for i := st.depth - 1; i >= 0; i-- {
		fr := st.frames[i]
		if level == 0 {
			if fr.fn == nil || fr.site == nil {
				return Position{}
			}
			return Position{Source: fr.fn.proto.chunk.source, Line: fr.site.line}
		}
		level--
		// The frames that tail calls have replaced still count as levels, but their positions are lost.
		if fr.tails > 0 {
			level -= fr.tails
			if level < 0 {
				return Position{}
			}
		}
	}
	return Position{}
}

// raised returns the position of an error: in the running function, or in its caller if a library
// function is running.
func (st *State) raised() Position {
	if at := st.where(0); at.Line != 0 {
		return at
	}
	return st.where(1)
}

// prefix returns the "chunk:line: " prefix of error texts for a call stack level.
func (st *State) prefix(level int) string {
	at := st.where(level)
	if at.Line == 0 {
		return ""
	}
	return chunkName(at.Source) + ":" + strconv.Itoa(at.Line) + ": "
}

// Throw raises v as an error, without a position.
func (st *State) Throw(v Value) { panic(&Error{Value: v, At: st.raised()}) }

// ThrowAt raises v like Lua's error(v, level): a string is prefixed with the source position at that call stack
// level.
func (st *State) ThrowAt(v Value, level int) {
	if s, ok := v.ToText(); ok && level > 0 {
		v = st.NewString(st.prefix(level) + s)
	}
	st.Throw(v)
}

// Errorf raises an error message, prefixed with the position of the running library function's caller.
func (st *State) Errorf(format string, args ...any) { st.errorf(1, format, args...) }

// fail raises an error message, prefixed with the current position if a Lua function is running.
func (st *State) fail(format string, args ...any) { st.errorf(0, format, args...) }

func (st *State) errorf(level int, format string, args ...any) {
	st.Throw(st.NewString(st.prefix(level) + fmt.Sprintf(format, args...)))
}

// ArgError raises an error about argument n, counted from 1, of the running function.
func (st *State) ArgError(n int, msg string) {
	name := "?"
	if st.depth > 1 {
		if caller := st.frames[st.depth-2]; caller.fn != nil && caller.site != nil && caller.site.kind != "" {
			name = caller.site.name
			if caller.site.kind == "method" { // the receiver is not counted as an argument
				n--
				if n == 0 {
					st.Errorf("calling '%s' on bad self (%s)", name, msg)
				}
			}
		}
	}
	st.Errorf("bad argument #%d to '%s' (%s)", n, name, msg)
}

// ArgTypeError raises an error because argument n has the wrong type.
func (st *State) ArgTypeError(args []Value, n int, want string) {
	got := "no value"
	if n <= len(args) {
		got = args[n-1].Type()
	}
	st.ArgError(n, want+" expected, got "+got)
}

// typeError raises an error because a value does not support an operation.
func (st *State) typeError(op string, v Value, at *site) {
	if at != nil && at.kind != "" {
		st.fail("attempt to %s %s '%s' (a %s value)", op, at.kind, at.name, v.Type())
	}
	st.fail("attempt to %s a %s value", op, v.Type())
}

func (st *State) compareError(a, b Value) {
	if ta, tb := a.Type(), b.Type(); ta == tb {
		st.fail("attempt to compare two %s values", ta)
	} else {
		st.fail("attempt to compare %s with %s", ta, tb)
	}
}

// chunkName returns the name of a chunk for error texts (luaO_chunkid).
func chunkName(source string) string {
	const idSize = 80
	if name, ok := strings.CutPrefix(source, "="); ok {
		return name[:min(len(name), idSize-1)]
	}
	if name, ok := strings.CutPrefix(source, "@"); ok {
		if most := idSize - 8; len(name) > most {
			return "..." + name[len(name)-most:]
		}
		return name
	}
	line, _, cut := strings.Cut(source, "\n")
	if i := strings.IndexByte(line, '\r'); i >= 0 {
		line, cut = line[:i], true
	}
	const most = idSize - len(` [string "..."] `) - 1
	if len(line) > most {
		line, cut = line[:most], true
	}
	if cut {
		line += "..."
	}
	return `[string "` + line + `"]`
}
