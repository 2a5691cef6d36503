package resp

import (
	"bytes"
	"encoding/binary"
	"errors"
	"reflect"
	"runtime"
	"testing"
)

// every contains a value of each kind.
var every = []Value{
	OK,
	ErrSyntax,
	Int64(-7),
	Flag(true),
	Str("a\r\n"),
	Null,
	NullArray,
	EmptyArray,
	Strs("a", ""),
	Pairs(Str("k"), Int(1)),
	Value{Kind: Set, Elems: []Value{Str("m")}},
	Value{Kind: Push, Elems: []Value{Str("m")}},
	Value{Kind: Double, Str: "1.5"},
	Value{Kind: Bool, Int: 1},
	Value{Kind: Bool},
	Value{Kind: BigNumber, Str: "99"},
	Value{Kind: Verbatim, Str: "hi"},
	TupleList(Str("m"), Int(1)),
	EntryList(Str("k"), Int(1)),
}

func TestBinaryEncodingRoundTripsEveryKind(t *testing.T) {
	var all []byte
	for _, v := range every {
		all = v.AppendBinary(all)
	}
	rest := all
	for _, want := range every {
		v, after, err := DecodeBinary(rest)
		if err != nil || !reflect.DeepEqual(v, want) {
			t.Fatalf("%+v came back as %+v, %v", want, v, err)
		}
		rest = after
	}
	if len(rest) > 0 {
		t.Errorf("%d trailing bytes after decoding, want 0", len(rest))
	}
}

func TestDecodeBinaryLimitsNesting(t *testing.T) {
	v := Int(1)
	for range MaxDepth - 1 {
		v = Value{Kind: Array, Elems: []Value{v}}
	}
	if got, rest, err := DecodeBinary(v.AppendBinary(nil)); err != nil || len(rest) > 0 || !reflect.DeepEqual(got, v) {
		t.Errorf("round trip at depth %d: %v", MaxDepth, err)
	}
	v = Value{Kind: Array, Elems: []Value{v}}
	if _, _, err := DecodeBinary(v.AppendBinary(nil)); err != ErrBadValue {
		t.Errorf("decode beyond MaxDepth: %v, want ErrBadValue", err)
	}
}

func TestDecodeBinaryBoundsAllocationOfNestedArrays(t *testing.T) {
	// The input has enough elements for one of the arrays.
	header := binary.AppendUvarint([]byte{byte(Array)}, maxPrealloc)
	b := append(bytes.Repeat(header, 1000), bytes.Repeat([]byte{byte(Nil)}, maxPrealloc)...)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, _, err := DecodeBinary(b)
	runtime.ReadMemStats(&after)
	if used, limit := after.TotalAlloc-before.TotalAlloc, 200*uint64(len(b)); !errors.Is(err, ErrBadValue) || used > limit {
		t.Errorf("DecodeBinary = %v and allocated %d bytes, want ErrBadValue and at most %d", err, used, limit)
	}
}

// FuzzDecodeBinary checks that every input is either rejected or round-trips to the same bytes.
func FuzzDecodeBinary(f *testing.F) {
	for _, v := range every {
		f.Add(v.AppendBinary(nil))
	}
	f.Add([]byte{byte(Array), 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Add([]byte{byte(Integer), 0x80, 0x00})            // a number that is not in its shortest form
	f.Add([]byte{byte(Map), 1, byte(Nil)})              // a key without a value
	f.Add([]byte{byte(Tuples), 1, byte(Integer), 0x02}) // half of a pair
	f.Fuzz(func(t *testing.T, b []byte) {
		v, rest, err := DecodeBinary(b)
		if err != nil {
			if !errors.Is(err, ErrBadValue) {
				t.Errorf("DecodeBinary error = %v, want ErrBadValue", err)
			}
			return
		}
		if used := b[:len(b)-len(rest)]; !bytes.Equal(v.AppendBinary(nil), used) {
			t.Errorf("%q decodes to %+v, which re-encodes as %q", used, v, v.AppendBinary(nil))
		}
	})
}
