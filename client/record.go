package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

const (
	goTypePrefix = "go:"
	// maxRecordType is the maximum length of the TYPE option of REF.MERGE.
	maxRecordType = 256
)

// recordTypeOf returns the type name that a cache stores with its records; see [CacheOptions.Type].
func recordTypeOf[T any](o CacheOptions) string {
	t := reflect.TypeFor[T]()
	for t.Kind() == reflect.Pointer && t.Name() == "" {
		t = t.Elem()
	}
	name := goTypePrefix + cmp.Or(o.Type, t.Name(), t.String()) + ":" + o.Prefix
	if len(name) > maxRecordType {
		return goTypePrefix + digest([]byte(name))
	}
	return name
}

// owns reports whether a stored value (record) has this cache's type.
func (c *Cache[T]) owns(resource, recordType string) bool {
	if !strings.HasPrefix(resource, c.o.Prefix) {
		return false
	}
	return recordType == c.recordType || c.legacyOwnsUntyped(resource, recordType)
}

// shares reports whether the cache may merge into a stored value with this type name: see [CacheOptions.Type].
func (c *Cache[T]) shares(recordType string) bool {
	return !c.isForeign(recordType) || c.sharesPrefix() && !strings.HasPrefix(recordType, goTypePrefix)
}

// sharesPrefix reports whether the program expects records of other types or languages under its prefix.
func (c *Cache[T]) sharesPrefix() bool { return c.o.Prefix != DefaultPrefix && c.o.Type == "" }

// codec converts between records and payloads. Its methods return a callback's panic as an error.
type codec[T any] struct {
	encode  func(T) ([]byte, error)
	decode  func([]byte) (T, error)
	isJSON  bool // the callbacks are the default ones
	retired fieldPatterns
	// verbatim is set if [codec.adopt] would accept every value, and an assignment copies it.
	verbatim bool
}

func newCodec[T any](u Update[T], o CacheOptions) codec[T] {
	c := codec[T]{retired: parseFieldPatterns(o.RetiredFields), isJSON: u.Encode == nil}
	t := reflect.TypeFor[T]()
	c.verbatim = isFlat(t) && (!c.isJSON || isAlwaysJSON(t))
	if c.isJSON {
		// Pass a pointer, so that marshalers with pointer receivers are used.
		c.encode = func(v T) ([]byte, error) { return json.Marshal(&v) }
		c.decode = func(b []byte) (v T, err error) {
			err = json.Unmarshal(b, &v)
			return v, err
		}
	} else {
		c.encode = u.Encode
		c.decode = func(b []byte) (T, error) { return u.Decode(slices.Clone(b)) } // Decode may keep or modify its argument
	}
	return c
}

// check rejects a record that encoding would not preserve.
func (c *codec[T]) check(record T) error {
	if c.isJSON {
		return checkJSON(record)
	}
	return nil
}

// marshal encodes a record. It verifies that the result decodes; otherwise no process could merge into it or store it.
func (c *codec[T]) marshal(record T) (payload []byte, decoded T, err error) {
	err = recovering(func() (err error) {
		if payload, err = c.encode(record); err == nil {
			decoded, err = c.decode(payload)
		}
		return err
	})
	return payload, decoded, err
}

// unmarshal decodes a stored record. The error wraps [ErrUnknownField] if that would lose a field.
func (c *codec[T]) unmarshal(payload []byte) (record T, err error) {
	err = recovering(func() (err error) {
		record, err = c.decode(payload)
		return err
	})
	if err != nil {
		if strings.Contains(fmt.Sprint(err), "json: unknown field") { // the error of DisallowUnknownFields has no type
			err = markedError{error: err, mark: ErrUnknownField}
		}
		return record, err
	}

	var lost string
	// A record that cannot be encoded can still be stored, and its next merge reports the error.
	_ = recovering(func() error {
		kept, err := c.encode(record)
		if err == nil {
			lost = lostField(payload, kept, c.retired, c.recode)
		}
		return err
	})
	if lost != "" {
		return record, fmt.Errorf(
			"%w %q: leave the record to a program that knows it, or list it in CacheOptions.RetiredFields",
			ErrUnknownField, lost)
	}
	return record, nil
}

func (c *codec[T]) recode(payload []byte) ([]byte, error) {
	record, err := c.decode(payload)
	if err != nil {
		return nil, err
	}
	return c.encode(record)
}

// adopt checks an update, and returns a copy that the caller of [Cache.Set] cannot modify.
func (c *codec[T]) adopt(update T) (T, error) {
	if c.verbatim {
		return update, nil
	}
	if err := c.check(update); err != nil {
		return update, err
	}
	return c.clone(update)
}

// clone returns a copy of a record that shares no memory with it.
func (c *codec[T]) clone(record T) (T, error) {
	if own, ok := copyRecord(record, c.isJSON); ok {
		return own, nil
	}
	_, own, err := c.marshal(record)
	return own, err
}

// encode implements merge.encode for an entry: it merges the entry's update into the stored record, and encodes the
// result. If split is true, the payload is the update alone.
func (c *Cache[T]) encode(e *cached[T], stored []byte, storedType string) (payload []byte, split bool, err error) {
	record := e.record
	switch {
	case stored == nil:
	case !c.shares(storedType) && c.sharesPrefix():
		split = true
	case !c.shares(storedType):
		err = fmt.Errorf("its type is %q, not %q: use another Prefix, or the same Type", storedType, c.recordType)
	default:
		var before T
		before, err = c.codec.unmarshal(stored)
		if err == nil {
			err = recovering(func() error {
				from, err := c.codec.clone(e.record) // Merge may modify it, and a conflict repeats the call
				if err == nil {
					record = c.u.Merge(before, from)
				}
				return err
			})
		} else if !c.isForeign(storedType) || errors.Is(err, ErrUnknownField) {
			// The stored record is corrupt, or has a field that this program would drop. It is left as it is, and the
			// update starts a new record. An undecodable record of another type remains an error.
			split = true
			err = nil
		}
	}

	if err == nil {
		err = c.codec.check(record)
	}
	if err == nil {
		payload, _, err = c.codec.marshal(record)
	}
	if err != nil {
		return nil, false, recordError(e.ref.resource, err)
	}
	return payload, split, nil
}

// isForeign reports whether a record was last merged by a program of another type or language.
func (c *Cache[T]) isForeign(recordType string) bool {
	return recordType != "" && recordType != c.recordType
}

// decode implements handler.decode.
//
// A record that another program may be able to decode is left to that program. Any other failure makes it a dead
// letter.
func (c *Cache[T]) decode(done *job) (any, error) {
	value, err := c.codec.unmarshal(done.Payload)
	switch {
	case err == nil:
		return Record[T]{Name: c.name(done.Resource), Completion: done.Completion, Value: value}, nil
	case errors.Is(err, ErrUnknownField) || c.isForeign(done.recordType):
		return nil, markedError{error: recordError(done.Resource, err), mark: errUnsuitable}
	}
	return nil, Permanent(recordError(done.Resource, err))
}

// execute implements handler.execute.
func (c *Cache[T]) execute(ctx context.Context, _ []*job, values []any) error {
	if c.u.ExecuteBatch == nil {
		r := values[0].(Record[T])
		return c.u.Execute(ctx, r.Name, r.Completion, r.Value)
	}
	records := make([]Record[T], len(values))
	for i, v := range values {
		records[i] = v.(Record[T])
	}
	return c.u.ExecuteBatch(ctx, records)
}

func recordError(resource string, err error) error {
	return fmt.Errorf("%w: the record of %s: %w", ErrRecord, resource, err)
}
