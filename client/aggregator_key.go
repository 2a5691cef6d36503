package client

import (
	"fmt"
	"reflect"

	"phonond/client/internal/cell"
)

// Key is the set of key types that can be ordered, for generic code that needs that. An [Aggregator] takes other types
// of keys too.
type Key interface {
	~string | ~int | ~int32 | ~int64 | ~uint | ~uint32 | ~uint64
}

// keyPart is a field of a struct that is a key, or the whole of any other key.
type keyPart struct {
	scalar
	index  int    // of the field, or -1
	column string // from the field's tag
}

func (p *keyPart) of(key reflect.Value) reflect.Value {
	if p.index < 0 {
		return key
	}
	return key.Field(p.index)
}

// keyParts converts the keys of one type. Its methods take an addressable key.
type keyParts []keyPart

func newKeyParts(t reflect.Type) (parts keyParts, _ error) {
	if whole := scalarOf(t); whole.tag != 0 || t.Kind() != reflect.Struct {
		parts = keyParts{{scalar: whole, index: -1}}
	} else {
		for f := range t.Fields() {
			if !f.IsExported() {
				return nil, fmt.Errorf("%w: the field %s of the key %v must be exported", ErrConfig, f.Name, t)
			}
			parts = append(parts, keyPart{scalar: scalarOf(f.Type), index: f.Index[0], column: f.Tag.Get("aggregate")})
		}
	}

	valid := len(parts) > 0
	for _, p := range parts {
		valid = valid && p.tag != 0 && p.tag != cell.Float && p.tag != cell.Decimal
	}
	if !valid {
		return nil, fmt.Errorf("%w: an aggregator's key must be a string, an integer, a time.Time, a Date, a UUID, "+
			"or a struct of those, not %v", ErrConfig, t)
	}
	return parts, nil
}

func (parts keyParts) needsTypes() bool { return len(parts) > 1 || parts[0].tag.NeedsTypes() }

// partOverhead is more than the length of a part in a tuple, without its text.
const partOverhead = 48

// normalize checks a key, and returns the length of its strings. It changes the key's times so that two keys are equal
// if their cells are.
func (parts keyParts) normalize(key reflect.Value) (size int, _ error) {
	var v value
	for i := range parts {
		p := &parts[i]
		if err := p.load(p.of(key), &v); err != nil {
			return 0, fmt.Errorf("%w: the key %w", ErrRecord, err)
		}
		if p.tag == cell.Instant {
			p.store(p.of(key), v)
		}
		size += len(v.text)
	}
	if size+len(parts)*partOverhead > maxCell {
		if length := len(parts.appendCell(nil, key)); length > maxCell {
			return 0, fmt.Errorf("%w: the key has %d bytes, and the limit is %d", ErrRecord, length, maxCell)
		}
	}
	return size, nil
}

// appendCell appends the cell of a key that normalize has accepted, or that decode has set.
func (parts keyParts) appendCell(dst []byte, key reflect.Value) []byte {
	var v value
	if len(parts) == 1 {
		parts[0].load(parts[0].of(key), &v)
		return parts[0].appendCell(dst, &v, false)
	}
	dst = cell.Append(dst, cell.Tuple, "")
	part := make([]byte, 0, 64)
	for _, p := range parts {
		p.load(p.of(key), &v)
		part = p.appendCell(part[:0], &v, false)
		dst = cell.AppendPart(dst, part)
	}
	return dst
}

// decode sets a key from its cell. It fails if the type cannot hold what another program has added.
func (parts keyParts) decode(encoded string, key reflect.Value) error {
	cells := cell.Parts(make([]string, 0, 4), encoded)
	if len(cells) != len(parts) {
		return fmt.Errorf("%w: a key of %d parts does not fit into %v", ErrRecord, len(cells), key.Type())
	}
	for i, p := range parts {
		if err := p.decodeInto(p.of(key), cells[i], false); err != nil {
			return err
		}
	}
	return nil
}
