package object

import (
	"iter"

	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/stream"
)

// Split calls yield for consecutive fragments of the value, until it returns false. Every fragment but the last has at
// least size bytes.
func (v *Value) Split(h dict.Hasher, size int, yield func(part Value) bool) {
	switch o := v.Object().(type) {
	case nil:
		s := v.Str()
		for ; len(s) > size; s = s[size:] {
			if !yield(Text(s[:size])) {
				return
			}
		}
		yield(Text(s))
	case *stream.Stream:
		o.Split(int64(size), func(part *stream.Stream) bool { return yield(ValueOf(part)) })
	default:
		if o.Bytes() <= int64(size) {
			yield(*v)
			return
		}
		part := newCollection(v.Kind(), h)
		for add := range eachElement(o) {
			if part.Len() > 0 && part.Bytes() >= int64(size) {
				if !yield(ValueOf(part)) {
					return
				}
				part = newCollection(v.Kind(), h)
			}
			add(part)
		}
		yield(ValueOf(part))
	}
}

// AddAll adds the elements of a fragment from [Value.Split] to a writable collection of the same kind.
func AddAll(to Collection, part Object) {
	for add := range eachElement(part) {
		add(to)
	}
}

// eachElement yields, for each element of a collection in order, a function that adds it to another of the same kind.
func eachElement(o Object) iter.Seq[func(to Object)] {
	return func(f func(add func(to Object)) bool) {
		switch o := o.(type) {
		case List:
			o.Each(0, func(_ int, s string) bool { return f(func(to Object) { to.(List).append(s) }) })
		case Set:
			o.Each(func(s string) bool { return f(func(to Object) { to.(Set).Add(s) }) })
		case ZSet:
			o.Each(func(m Member) bool { return f(func(to Object) { to.(ZSet).Set(m.Name, m.Score) }) })
		case Hash:
			o.Each(func(name, value string) bool { return f(func(to Object) { to.(Hash).Set(name, value) }) })
		}
	}
}

func newCollection(k Kind, h dict.Hasher) Collection {
	switch k {
	case KindList:
		return NewList()
	case KindSet:
		return NewSet(h)
	case KindZSet:
		return NewZSet(h)
	}
	return NewHash(h)
}
