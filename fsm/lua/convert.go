package lua

import (
	"errors"
	"math"
	"strconv"
	"strings"

	"phonond/fsm/lua/internal/vm"
	"phonond/redisproto/resp"
)

// maxReplyDepth is how deeply tables may be nested in a reply, as in Redis. It is below
// [resp.MaxDepth], so that other nodes can decode the reply.
const maxReplyDepth = 7995

// Names of the table fields that Redis interprets when it converts between Lua values and replies.
var (
	errName      = vm.Const("err")
	okName       = vm.Const("ok")
	doubleName   = vm.Const("double")
	bigName      = vm.Const("big_number")
	verbatimName = vm.Const("verbatim_string")
	formatName   = vm.Const("format")
	stringName   = vm.Const("string")
	mapName      = vm.Const("map")
	setName      = vm.Const("set")
	ignoreName   = vm.Const("ignore_error_stats_update")
)

// replyBytes is the memory charged per reply element, including spare slice capacity.
const replyBytes = 160

// reply converts a script's result to the reply of EVAL.
func (r *run) reply(v vm.Value, depth int) resp.Value {
	r.state.Spend(1)
	r.state.Pin(replyBytes)
	switch v.Type() {
	case "string":
		s, _ := v.Text()
		return resp.Str(s)
	case "number":
		f, _ := v.Number()
		return resp.Int64(vm.ToInt64(f))
	case "boolean":
		switch {
		case r.proto == 3:
			return resp.Value{Kind: resp.Bool, Int: resp.Flag(v.Truth()).Int}
		case v.Truth():
			return resp.Int(1)
		}
		return resp.Null
	case "table":
		if depth >= maxReplyDepth {
			return resp.Err("ERR reached lua stack limit")
		}
		return r.tableReply(v.Table(), depth)
	}
	return resp.Null
}

func (r *run) tableReply(t *vm.Table, depth int) resp.Value {
	if s, ok := t.Get(errName).Text(); ok {
		return resp.Err(oneLine(cString(r.copied(s))))
	}
	if s, ok := t.Get(okName).Text(); ok {
		return resp.Status(strings.Clone(resp.OneLine(cString(r.copied(s)))))
	}
	if f, ok := t.Get(doubleName).Number(); ok {
		return resp.Value{Kind: resp.Double, Str: vm.FormatG(f, 17)}
	}
	if s, ok := t.Get(bigName).Text(); ok {
		return resp.Value{Kind: resp.BigNumber, Str: resp.OneLine(r.copied(s))}
	}
	if v := t.Get(verbatimName).Table(); v != nil {
		if _, ok := v.Get(formatName).Text(); ok {
			if s, ok := v.Get(stringName).Text(); ok {
				return resp.Value{Kind: resp.Verbatim, Str: s}
			}
		}
	}

	if m := t.Get(mapName).Table(); m != nil {
		reply := resp.Value{Kind: resp.Map}
		for k, v, _ := m.Next(vm.Nil); !k.IsNil(); k, v, _ = m.Next(k) {
			reply.Elems = append(reply.Elems, r.reply(k, depth+1), r.reply(v, depth+1))
		}
		return reply
	}
	if m := t.Get(setName).Table(); m != nil {
		reply := resp.Value{Kind: resp.Set}
		for k, _, _ := m.Next(vm.Nil); !k.IsNil(); k, _, _ = m.Next(k) {
			reply.Elems = append(reply.Elems, r.reply(k, depth+1))
		}
		return reply
	}

	reply := resp.Value{Kind: resp.Array}
	for i := 1; ; i++ {
		v := t.GetInt(i)
		if v.IsNil() {
			return reply
		}
		reply.Elems = append(reply.Elems, r.reply(v, depth+1))
	}
}

// copied charges for a copy of s in the reply, which may contain the same string many times. It returns s.
func (r *run) copied(s string) string {
	r.state.Pin(len(s))
	return s
}

// pairList converts elements to a list of pairs.
func (r *run) pairList(elems []resp.Value) vm.Value {
	pairs := r.state.NewTable(0, 0)
	r.state.Hold(vm.TableValue(pairs))
	for i := 0; i+1 < len(elems); i += 2 {
		r.state.SetInt(pairs, i/2+1, r.array(elems[i:i+2]))
	}
	return vm.TableValue(pairs)
}

// value converts a command's reply to a Lua value, for the version of RESP that the script has
// chosen.
func (r *run) value(v resp.Value) vm.Value {
	st := r.state
	switch v.Kind {
	case resp.Integer:
		return vm.Num(float64(v.Int))
	case resp.Bulk:
		return st.NewString(v.Str)
	case resp.Simple:
		return r.field(okName, st.NewString(v.Str))
	case resp.Error:
		t := r.errorTable("-" + v.Str)
		st.SetField(t, ignoreName, vm.Bool(true))
		return vm.TableValue(t)
	case resp.Array, resp.Push:
		return r.array(v.Elems)
	}

	if r.proto == 2 {
		switch v.Kind {
		case resp.Map, resp.Set, resp.Tuples:
			return r.array(v.Elems)
		case resp.Entries:
			return r.pairList(v.Elems)
		case resp.Double, resp.BigNumber, resp.Verbatim:
			return st.NewString(v.Str)
		case resp.Bool:
			return vm.Num(float64(v.Int))
		}
		return vm.Bool(false)
	}

	switch v.Kind {
	case resp.Tuples:
		return r.pairList(v.Elems)
	case resp.Map, resp.Entries:
		m := st.NewTable(0, 0)
		st.Hold(vm.TableValue(m))
		for i := 0; i+1 < len(v.Elems); i += 2 {
			st.RawSet(m, r.value(v.Elems[i]), r.value(v.Elems[i+1]))
		}
		return r.field(mapName, vm.TableValue(m))
	case resp.Set:
		s := st.NewTable(0, 0)
		st.Hold(vm.TableValue(s))
		for _, e := range v.Elems {
			st.RawSet(s, r.value(e), vm.Bool(true))
		}
		return r.field(setName, vm.TableValue(s))
	case resp.Double:
		f, err := strconv.ParseFloat(v.Str, 64)
		if err != nil && !errors.Is(err, strconv.ErrRange) {
			f = math.NaN()
		}
		return r.field(doubleName, vm.Num(f))
	case resp.Bool:
		return vm.Bool(v.Int != 0)
	case resp.BigNumber:
		return r.field(bigName, st.NewString(v.Str))
	case resp.Verbatim:
		t := st.NewTable(0, 0)
		st.SetField(t, stringName, st.NewString(v.Str))
		st.SetField(t, formatName, vm.Const("txt"))
		return r.field(verbatimName, vm.TableValue(t))
	}
	return vm.Nil
}

func (r *run) array(elems []resp.Value) vm.Value {
	t := r.state.NewTable(0, 0)
	m := r.state.Hold(vm.TableValue(t))
	defer r.state.Release(m)
	for i, e := range elems {
		r.state.Spend(1)
		if v := r.value(e); !v.IsNil() {
			r.state.SetInt(t, i+1, v)
		}
	}
	return vm.TableValue(t)
}

// field returns a table with one field.
func (r *run) field(name, v vm.Value) vm.Value {
	t := r.state.NewTable(0, 1)
	r.state.SetField(t, name, v)
	return vm.TableValue(t)
}

// errorTable returns the table that stands for an error. If the text begins with a minus sign, its
// first word is the error code. Otherwise the code is ERR.
func (r *run) errorTable(text string) *vm.Table {
	code, msg := "ERR", cString(text)
	if after, ok := strings.CutPrefix(msg, "-"); ok {
		msg = after
		if strings.Contains(after, " ") {
			code, msg, _ = strings.Cut(after, " ")
		}
	}
	return r.field(errName, r.state.NewString(code+" "+strings.Trim(msg, "\r\n"))).Table()
}

// failure returns the reply for a script or function that failed with err. name is the SHA1 of the script, or
// the name of the function.
func (r *run) failure(name string, err error) resp.Value {
	text, at := r.describe(err)
	if at.Line != 0 {
		text += " script: " + name + ", on " + at.Source + ":" + strconv.Itoa(at.Line) + "."
	}
	return resp.Err(oneLine(text))
}

// describe returns the text of the error that ended a run, with its error code, and its source position.
func (r *run) describe(err error) (text string, at vm.Position) {
	text = "ERR " + err.Error()
	switch e := err.(type) {
	case *vm.Abort:
		at = e.At
	case *vm.Error:
		at = e.At
		if t := e.Value.Table(); t != nil {
			text = "ERR unknown error"
			if s, ok := t.Get(errName).ToText(); ok {
				text = s
			}
		} else {
			r.protect(func() { // even this string may exceed the memory limit
				s, _ := r.state.ToString(e.Value).ToText()
				text = "ERR " + s
			})
		}
	}
	return cString(text), at
}

// cString truncates s at its first NUL byte, as C would.
func cString(s string) string {
	s, _, _ = strings.Cut(s, "\x00")
	return s
}

// oneLine removes the line breaks from s, because an error reply cannot contain any. It returns a copy, so that a short
// reply does not keep a long string alive.
func oneLine(s string) string { return strings.Clone(resp.OneLine(strings.Trim(s, "\r\n"))) }
