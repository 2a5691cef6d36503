package fsm

import "unsafe"

// value is a tagged union of a string and an object, half the size of a struct with both.
type value struct {
	data unsafe.Pointer // the bytes of the string, or what the object points to
	size int            // the length of the string, or ^kind of the object
}

func textValue(s string) value { return value{unsafe.Pointer(unsafe.StringData(s)), len(s)} }

// objectValue wraps an object, which must not be nil. Every object type is a struct with a single pointer
// field.
func objectValue(o object) value {
	size := ^int(o.kind())
	switch o := o.(type) {
	case list:
		return value{unsafe.Pointer(o.listElems), size}
	case set:
		return value{unsafe.Pointer(o.dict), size}
	case zset:
		return value{unsafe.Pointer(o.zsetElems), size}
	case hash:
		return value{unsafe.Pointer(o.dict), size}
	case stream:
		return value{unsafe.Pointer(o.streamData), size}
	}
	panic("fsm: an object of an unknown type")
}

func (v *value) isString() bool { return v.size >= 0 }

func (v *value) kind() kind {
	if v.isString() {
		return kindString
	}
	return kind(^v.size)
}

// str returns the string, or an empty one if the value is an object.
func (v *value) str() string {
	if !v.isString() {
		return ""
	}
	return unsafe.String((*byte)(v.data), v.size)
}

// obj returns the object, or nil if the value is a string.
func (v *value) obj() object {
	switch v.kind() {
	case kindList:
		return list{(*listElems)(v.data)}
	case kindSet:
		return set{(*dict[struct{}])(v.data)}
	case kindZSet:
		return zset{(*zsetElems)(v.data)}
	case kindHash:
		return hash{(*dict[string])(v.data)}
	case kindStream:
		return stream{(*streamData)(v.data)}
	}
	return nil
}
