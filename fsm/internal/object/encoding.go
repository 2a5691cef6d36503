package object

import (
	"math"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/stream"
)

// Encode writes the value without its kind: a string, or a count and the elements. See docs/develop/formats.md.
func (v *Value) Encode(e *codec.Encoder) {
	if v.IsString() {
		e.Text(v.Str())
		return
	}
	e.Uvarint(uint64(v.Object().Len()))
	text := func(s string) bool {
		e.Text(s)
		return e.Err == nil
	}
	switch o := v.Object().(type) {
	case List:
		o.Each(0, func(_ int, element string) bool { return text(element) })
	case Set:
		o.Each(text)
	case Hash:
		o.Each(func(name, value string) bool { return text(name) && text(value) })
	case ZSet:
		o.Scores.Each(func(name string, score float64) bool {
			e.Text(name)
			e.Uint64(math.Float64bits(score))
			return e.Err == nil
		})
	case *stream.Stream:
		o.Encode(e)
	}
}

// Decode reads what [Value.Encode] wrote. If sorted is true, the elements must be in the order of h, as in a snapshot
// of the same cluster, and load faster. The result is meaningless if d has failed.
func Decode(d *codec.Decoder, k Kind, h dict.Hasher, sorted bool) Value {
	if k == KindString {
		return Text(d.Text())
	}
	n := d.Count()
	switch {
	case k == KindStream:
		return ValueOf(stream.Decode(d, n))
	case n == 0:
	case k == KindList:
		l := NewList()
		for ; n > 0 && d.Err == nil; n-- {
			l.append(d.Text())
		}
		return ValueOf(l)
	case k == KindSet:
		return ValueOf(Set{newElements[struct{}](h).decode(d, n, sorted, func() (none struct{}) { return none })})
	case k == KindHash:
		return ValueOf(Hash{newElements[string](h).decode(d, n, sorted, d.Text)})
	case k == KindZSet:
		z := NewZSet(h)
		z.Scores.decode(d, n, sorted, func() float64 { return decodeScore(d, sorted) })
		z.index()
		return ValueOf(z)
	}
	d.Failf("invalid value: kind %d with %d elements", k, n)
	return Value{}
}

// decode adds n elements to e, and returns it. Each is a name followed by what read consumes.
func (e Elements[V]) decode(d *codec.Decoder, n uint64, sorted bool, read func() V) Elements[V] {
	for ; n > 0 && d.Err == nil; n-- {
		if name, val := d.Text(), read(); sorted {
			d.Ordered(e.load(name, val), "element")
		} else if !e.Set(name, val) {
			d.Failf("element %.80q occurs twice", name)
		}
	}
	return e
}

// decodeScore reads a score. Unless it comes from a snapshot, -0 becomes 0.
func decodeScore(d *codec.Decoder, snapshot bool) float64 {
	score := math.Float64frombits(d.Uint64())
	if math.IsNaN(score) {
		d.Failf("a score is NaN")
		return 0
	}
	if score == 0 && !snapshot {
		return 0
	}
	return score
}
