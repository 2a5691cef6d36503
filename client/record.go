package client

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

const (
	goTypePrefix = "go:"
	// pythonPrefix is the resource prefix of updates from phonon and the Python client.
	pythonPrefix = "phonon_Update."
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

// owns reports whether a stored value (record) has this cache's type. Those of earlier releases have no type
// and are matched by key prefix, except that the default prefix excludes the Python client's keys.
func (c *Cache[T]) owns(resource, recordType string) bool {
	if recordType != "" {
		return recordType == c.recordType
	}
	return !strings.HasPrefix(resource, pythonPrefix) || strings.HasPrefix(c.o.Prefix, pythonPrefix)
}

// shares reports whether the cache may merge into a stored value with this type name: see [CacheOptions.Type].
func (c *Cache[T]) shares(recordType string) bool {
	return recordType == "" || recordType == c.recordType || c.o.Prefix != DefaultPrefix && c.o.Type == ""
}

// accepts reports whether this cache may store the oldest of a resource's pending payloads. That payload, or
// one queued behind it, must have the cache's type.
func (c *Cache[T]) accepts(resource string, pending []pendingCompletion) bool {
	own := func(p pendingCompletion) bool { return c.owns(resource, p.Type) }
	typed := func(p pendingCompletion) bool { return p.Type == c.recordType }
	return own(pending[0]) || c.shares(pending[0].Type) && slices.ContainsFunc(pending, typed)
}

// encode merges an entry's update into the stored value, which may be nil, and returns the encoded result.
func (c *Cache[T]) encode(e *cached[T], stored []byte, storedType string) (encoded []byte, err error) {
	record := e.record
	if stored != nil {
		if !c.shares(storedType) {
			return nil, recordError(e.ref.resource, fmt.Errorf("its type is %q, not %q: use another Prefix, or the same Type", storedType, c.recordType))
		}
		before, err := c.u.Decode(stored)
		if err != nil {
			return nil, recordError(e.ref.resource, err)
		}
		record = c.u.Merge(before, record)
	}
	if err = c.check(record); err == nil {
		encoded, err = c.u.Encode(record)
	}
	if err == nil { // verify that the result decodes; otherwise no process could ever merge into it or store it
		_, err = c.u.Decode(slices.Clone(encoded))
	}
	if err != nil {
		return nil, recordError(e.ref.resource, err)
	}
	return encoded, nil
}

func recordError(resource string, err error) error {
	return fmt.Errorf("%w: the record of %s: %w", ErrRecord, resource, err)
}
