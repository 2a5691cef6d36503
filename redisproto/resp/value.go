// Package resp defines Redis replies as values, and Redis's error texts. The state machine creates the values
// and package respcodec encodes them for clients. It imports no other package of this module.
package resp

import (
	"fmt"
	"slices"
)

// Kind is the type of a [Value]. The zero Kind means that there is no reply.
type Kind byte

// The kinds of RESP3. A RESP2 client gets the nearest kind that it knows: an array for a map or
// a set, a bulk string for a double or a verbatim string, an integer for a boolean.
const (
	None      Kind = iota
	Simple         // +OK
	Error          // -ERR text
	Integer        // :1
	Bulk           // $3 foo
	Nil            // $-1 in RESP2, _ in RESP3
	NilArray       // *-1 in RESP2, _ in RESP3
	Array          // *2 ...
	Map            // Elems is key, value, key, value, ...
	Set            // ~2 ...
	Double         // Str is the number as Redis prints it
	Bool           // Int is 0 or 1
	BigNumber      // Str is the decimal number
	Verbatim       // Str is the text; its format is always "txt"
	Push           // >2 ..., RESP3 only
	Tuples         // Elems is a, b, a, b, ...: flat in RESP2, a list of pairs in RESP3
	Entries        // Elems is key, value, key, value, ...: a list of pairs in RESP2, a map in RESP3
)

// Value is an immutable reply. Replicas store replies to deduplicate retries, and strings are shared with the
// state machine.
type Value struct {
	Kind   Kind
	outage bool // see [Outage]
	Int    int64
	Str    string
	Elems  []Value
}

// OK is the reply of a command that succeeds and has no result.
var OK = Value{Kind: Simple, Str: "OK"}

// Null is the reply for a value that does not exist.
var Null = Value{Kind: Nil}

// NullArray is the reply for a list of values that does not exist.
var NullArray = Value{Kind: NilArray}

// EmptyArray is an array without elements.
var EmptyArray = Value{Kind: Array}

// Int returns an integer reply.
func Int(n int) Value { return Value{Kind: Integer, Int: int64(n)} }

// Int64 returns an integer reply.
func Int64(n int64) Value { return Value{Kind: Integer, Int: n} }

// Flag returns the integer reply 1 for true and 0 for false.
func Flag(b bool) Value {
	if b {
		return Value{Kind: Integer, Int: 1}
	}
	return Value{Kind: Integer}
}

// Str returns a bulk string reply.
func Str(s string) Value { return Value{Kind: Bulk, Str: s} }

// Status returns a simple string reply.
func Status(s string) Value { return Value{Kind: Simple, Str: s} }

// List returns an array reply.
func List(elems ...Value) Value { return Value{Kind: Array, Elems: elems} }

// Strs returns an array of bulk strings.
func Strs(ss ...string) Value {
	elems := make([]Value, len(ss))
	for i, s := range ss {
		elems[i] = Str(s)
	}
	return Value{Kind: Array, Elems: elems}
}

// ListOf returns an array with the value of each item.
func ListOf[T any](items []T, value func(T) Value) Value {
	elems := make([]Value, len(items))
	for i, item := range items {
		elems[i] = value(item)
	}
	return List(elems...)
}

// Pairs returns a map of alternating keys and values. RESP2 clients get a flat array.
func Pairs(elems ...Value) Value { return Value{Kind: Map, Elems: elems} }

// Fields returns a map of alternating names and values. A value is a string, an integer, a bool or a [Value].
func Fields(pairs ...any) Value {
	elems := make([]Value, len(pairs))
	for i, p := range pairs {
		switch v := p.(type) {
		case string:
			elems[i] = Str(v)
		case int:
			elems[i] = Int(v)
		case int64:
			elems[i] = Int64(v)
		case uint64:
			elems[i] = Int64(int64(v))
		case bool:
			elems[i] = Flag(v)
		case Value:
			elems[i] = v
		default:
			panic(fmt.Sprintf("resp: unsupported field type %T", p))
		}
	}
	return Pairs(elems...)
}

// Field returns the value of a name in a map, or Null if the map does not contain the name.
func (v Value) Field(name string) Value {
	for i := 0; i+1 < len(v.Elems); i += 2 {
		if v.Elems[i].Str == name {
			return v.Elems[i+1]
		}
	}
	return Null
}

// TupleList returns a list of pairs, such as members with scores. RESP2 clients get a flat array.
func TupleList(elems ...Value) Value { return Value{Kind: Tuples, Elems: elems} }

// EntryList returns a map of alternating keys and values. RESP2 clients get a list of pairs.
func EntryList(elems ...Value) Value { return Value{Kind: Entries, Elems: elems} }

// IsError reports whether v is an error reply.
func (v Value) IsError() bool { return v.Kind == Error }

// Size returns about how many bytes v takes in the protocol.
func (v Value) Size() int64 { return int64(len(v.Str)) + 16 + Size(v.Elems) }

// Size returns about how many bytes several values take in the protocol.
func Size(values []Value) (n int64) {
	for _, v := range values {
		n += v.Size()
	}
	return n
}

// ValueBytes is the memory of a [Value] without its string and elements, on 64-bit platforms.
const ValueBytes = 56

// Count returns the number of values that v consists of, including itself.
func (v Value) Count() int64 {
	n := int64(1)
	for i := range v.Elems {
		n += v.Elems[i].Count()
	}
	return n
}

// Memory returns the bytes that v takes in memory, with its strings and elements.
func (v Value) Memory() int64 { return ValueBytes + int64(len(v.Str)) + Memory(v.Elems) }

// Memory returns the bytes that several values take in memory.
func Memory(values []Value) (n int64) {
	for i := range values {
		v := &values[i]
		n += ValueBytes + int64(len(v.Str))
		if len(v.Elems) > 0 {
			n += Memory(v.Elems)
		}
	}
	return n
}

// Sink consumes a long encoding in chunks.
type Sink interface {
	// Take consumes b and returns the buffer to continue with, which may be b.
	Take(b []byte) []byte
}

// PartSize is the buffer size at which a [Sink] is called.
const PartSize = 64 << 10

// AppendText appends s, passing the buffer to sink, if not nil, after every [PartSize] bytes.
func AppendText[T string | []byte](b []byte, s T, sink Sink) []byte {
	if sink != nil {
		for len(s) > PartSize {
			b = sink.Take(append(b, s[:PartSize]...))
			s = s[PartSize:]
		}
	}
	b = slices.Grow(b, len(s)+2) // reserve the CRLF too, or a long string is copied twice
	return append(b, s...)
}
