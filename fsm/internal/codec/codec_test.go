package codec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
)

var long = strings.Repeat("x", 2*BufferSize+1)

func sample() []byte {
	var b bytes.Buffer
	e := NewEncoder(&b)
	e.Uvarint(2)
	e.Varint(-5)
	e.Varint(6)
	e.Text(long)
	e.Close()
	return b.Bytes()
}

func decode(b []byte) (numbers []int64, text string, err error) {
	d := NewDecoder(bytes.NewReader(b))
	for range d.Repeat {
		numbers = append(numbers, d.Varint())
	}
	text = d.Text()
	d.Trailer()
	return numbers, text, d.Err
}

func TestDecoderReadsWhatEncoderWrote(t *testing.T) {
	if numbers, text, err := decode(sample()); err != nil || !slices.Equal(numbers, []int64{-5, 6}) || text != long {
		t.Errorf("got %v, %d bytes, %v", numbers, len(text), err)
	}
}

func TestDamageIsDetected(t *testing.T) {
	good := sample()
	for what, b := range map[string][]byte{
		"truncated":    good[:len(good)-1],
		"a byte more":  append(sample(), 0),
		"changed":      bytes.Replace(good, []byte("x"), []byte("y"), 1),
		"a huge count": append(binary.AppendUvarint(nil, 1<<60), good[1:]...),
	} {
		if _, _, err := decode(b); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: error %v, want %v", what, err, ErrCorrupt)
		}
	}
}

func TestMatchConsumesOnlyEqualBytes(t *testing.T) {
	d, e := NewBytesDecoder([]byte("abc")), NewEncoder(io.Discard)
	for _, tt := range []struct {
		text string
		want bool
	}{{"ax", false}, {"abcd", false}, {"ab", true}, {"c", true}} {
		e.Raw(tt.text)
		if d.Match(e) != tt.want || d.Err != nil {
			t.Fatalf("%q: want a match = %t; error %v", tt.text, tt.want, d.Err)
		}
	}
}
