// Package vm implements Lua 5.1 for untrusted scripts: parser, values and evaluator. It meters every step and
// every allocation, and no state outlives a run. Packages lua and lib build on [State]; vm imports no other
// package of this module.
//
// Table iteration order, the length of tables with holes, number/string conversions and error texts affect
// results, so they match the reference implementation in C. There are no coroutines, weak tables or finalizers.
package vm

import "math"

// Value is a Lua value. The zero Value is nil.
type Value struct {
	ref any // nil, number, boolean, *String, *Table, *Closure, *Native or *Userdata; a register may also have a *cell
	num float64
}

type (
	number  struct{}
	boolean bool
)

// String is a Lua string.
type String struct {
	s      string
	hash   uint32
	hashed bool
	shared bool // a constant: its memory is not counted, and nothing writes to it
	mark   uint32
}

// Userdata is a value of the host. Scripts can only compare it and pass it on.
type Userdata struct{ Name string }

// Nil is Lua's nil.
var Nil Value

// Num returns f as a Lua number.
func Num(f float64) Value { return Value{ref: number{}, num: f} }

// Int returns n as a Lua number.
func Int(n int) Value { return Value{ref: number{}, num: float64(n)} }

// Bool returns b as a Lua boolean.
func Bool(b bool) Value { return Value{ref: boolean(b)} }

// Const returns a string that several states may share. No state is charged for it. Use it in
// libraries and for constants, not for strings that scripts create.
func Const(s string) Value { return Value{ref: constant(s)} }

func constant(s string) *String { return &String{s: s, hash: hashOf(s), hashed: true, shared: true} }

// UserdataValue returns u as a value.
func UserdataValue(u *Userdata) Value { return Value{ref: u} }

// TableValue returns t as a value.
func TableValue(t *Table) Value { return Value{ref: t} }

// NativeValue returns a Go function as a value.
func NativeValue(f func(*State, []Value) []Value) Value { return Value{ref: &Native{fn: f}} }

// NativeClosure returns a Go function as a value. The held values count as live memory while the function does.
func (st *State) NativeClosure(f func(*State, []Value) []Value, held ...Value) Value {
	st.Charge(closureBytes + len(held)*valueBytes)
	return Value{ref: &Native{fn: f, held: held}}
}

// IsNil reports whether v is nil.
func (v Value) IsNil() bool { return v.ref == nil }

// Truth returns v as a condition: only nil and false are false.
func (v Value) Truth() bool {
	switch b := v.ref.(type) {
	case nil:
		return false
	case boolean:
		return bool(b)
	}
	return true
}

// Number returns v if it is a number. Strings are not converted.
func (v Value) Number() (f float64, ok bool) {
	_, ok = v.ref.(number)
	return v.num, ok
}

// Text returns v if it is a string. Numbers are not converted.
func (v Value) Text() (s string, ok bool) {
	if p, ok := v.ref.(*String); ok {
		return p.s, true
	}
	return "", false
}

// Table returns v if it is a table, or nil.
func (v Value) Table() *Table {
	t, _ := v.ref.(*Table)
	return t
}

// Userdata returns v if it is a value of the host, or nil.
func (v Value) Userdata() *Userdata {
	u, _ := v.ref.(*Userdata)
	return u
}

// Bool returns v if it is a boolean.
func (v Value) Bool() (b, ok bool) {
	t, ok := v.ref.(boolean)
	return bool(t), ok
}

// IsFunction reports whether v is a function.
func (v Value) IsFunction() bool { return v.Type() == "function" }

// Type returns the name of v's type.
func (v Value) Type() string {
	switch v.ref.(type) {
	case nil:
		return "nil"
	case number:
		return "number"
	case boolean:
		return "boolean"
	case *String:
		return "string"
	case *Table:
		return "table"
	case *Userdata:
		return "userdata"
	}
	return "function"
}

// Equal compares two values without metamethods.
func Equal(a, b Value) bool {
	switch x := a.ref.(type) {
	case number:
		_, ok := b.ref.(number)
		return ok && a.num == b.num
	case *String:
		y, ok := b.ref.(*String)
		return ok && (x == y || x.s == y.s)
	}
	return a.ref == b.ref
}

// ToNumber converts v like arithmetic does, which accepts strings with a number.
func (v Value) ToNumber() (float64, bool) {
	switch x := v.ref.(type) {
	case number:
		return v.num, true
	case *String:
		return ParseNumber(x.s)
	}
	return 0, false
}

// ToText converts v like concatenation does, which accepts numbers.
func (v Value) ToText() (string, bool) {
	switch x := v.ref.(type) {
	case *String:
		return x.s, true
	case number:
		return FormatNumber(v.num), true
	}
	return "", false
}

func (s *String) hashing() uint32 {
	if !s.hashed {
		s.hash = hashOf(s.s)
		s.hashed = true
	}
	return s.hash
}

// hashOf is the string hash function of Redis's Lua. It determines the iteration order of tables.
func hashOf(s string) uint32 {
	h := uint32(len(s))
	for i := len(s) - 1; i >= 0; i-- {
		h ^= h<<5 + h>>2 + uint32(s[i])
	}
	return h
}

func hashNumber(f float64) uint32 {
	if f == 0 {
		return 0
	}
	bits := math.Float64bits(f)
	return uint32(bits) + uint32(bits>>32)
}

// ToInt64 converts a number like C on amd64: numbers that are out of range become the smallest
// integer.
func ToInt64(f float64) int64 {
	if f >= -(1<<63) && f < 1<<63 {
		return int64(f)
	}
	return math.MinInt64
}
