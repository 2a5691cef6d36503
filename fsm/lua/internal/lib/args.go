// Package lib implements the libraries of Redis's Lua: base, string, table, math, bit, cjson,
// cmsgpack and struct. Their tables are shared by all states, and scripts cannot change them. The
// state that calls a function is charged for the time and memory that the function takes.
package lib

import "phonond/fsm/lua/internal/vm"

// Settings holds the libraries' mutable state during a script run.
type Settings struct {
	Rand  Rand48 // state of math.random
	cjson cjsonSettings
}

// Reset restores the settings with which every script begins. It does not change Rand.
func (s *Settings) Reset() { s.cjson = cjsonDefaults }

// Holder gives the libraries their [Settings]. [vm.State.Host] must implement it.
type Holder interface{ Settings() *Settings }

func settings(st *vm.State) *Settings { return st.Host.(Holder).Settings() }

// These functions read argument n, counted from 1, of a library function. They raise an error if it
// has the wrong type.

func arg(args []vm.Value, n int) vm.Value {
	if n <= len(args) {
		return args[n-1]
	}
	return vm.Nil
}

func checkAny(st *vm.State, args []vm.Value, n int) {
	if n > len(args) {
		st.ArgError(n, "value expected")
	}
}

func number(st *vm.State, args []vm.Value, n int) float64 {
	f, ok := arg(args, n).ToNumber()
	if !ok {
		st.ArgTypeError(args, n, "number")
	}
	return f
}

func integer(st *vm.State, args []vm.Value, n int) int64 { return vm.ToInt64(number(st, args, n)) }

// cint returns argument n as a 32-bit C int.
func cint(st *vm.State, args []vm.Value, n int) int { return int(int32(integer(st, args, n))) }

func optInteger(st *vm.State, args []vm.Value, n int, otherwise int64) int64 {
	if arg(args, n).IsNil() {
		return otherwise
	}
	return integer(st, args, n)
}

func optCint(st *vm.State, args []vm.Value, n int, otherwise int) int {
	if arg(args, n).IsNil() {
		return otherwise
	}
	return cint(st, args, n)
}

func text(st *vm.State, args []vm.Value, n int) string {
	s, ok := arg(args, n).ToText()
	if !ok {
		st.ArgTypeError(args, n, "string")
	}
	return s
}

func optText(st *vm.State, args []vm.Value, n int, otherwise string) string {
	if arg(args, n).IsNil() {
		return otherwise
	}
	return text(st, args, n)
}

func table(st *vm.State, args []vm.Value, n int) *vm.Table {
	t := arg(args, n).Table()
	if t == nil {
		st.ArgTypeError(args, n, "table")
	}
	return t
}

func function(st *vm.State, args []vm.Value, n int) vm.Value {
	f := arg(args, n)
	if !f.IsFunction() {
		st.ArgTypeError(args, n, "function")
	}
	return f
}

type native = func(st *vm.State, args []vm.Value) []vm.Value

// define adds functions to a library's table.
func define(t *vm.Table, functions map[string]native) {
	for name, f := range functions {
		t.Define(name, vm.NativeValue(f))
	}
}

// buffer builds a string. The VM cannot see its bytes, so they are pinned: they count toward the script's memory limit
// until value is called.
type buffer struct {
	st  *vm.State
	b   []byte
	cap int
}

// grow ensures capacity for n more bytes.
func (b *buffer) grow(n int) {
	if need := len(b.b) + n; need > b.cap {
		// A small buffer doubles. A large one grows by 1 MiB or a quarter, because spare capacity counts as memory too.
		size := max(need, b.cap+min(b.cap, max(b.cap/4, 1<<20)), 64)
		b.st.Pin(size - b.cap)
		b.cap = size
		next := make([]byte, len(b.b), size)
		copy(next, b.b)
		b.b = next
	}
}

func (b *buffer) add(s string) {
	b.grow(len(s))
	b.b = append(b.b, s...)
	b.st.Spend(len(s) / vm.BulkBytesPerStep)
}

func (b *buffer) addByte(c byte) {
	b.grow(1)
	b.b = append(b.b, c)
}

// value returns the string and releases the buffer.
func (b *buffer) value() vm.Value {
	s := string(b.b)
	b.st.Pin(-b.cap)
	b.b = nil
	b.cap = 0
	return b.st.NewString(s)
}
