package client

import (
	"context"
	"strings"
)

// legacyAbandon sends a plain REF.RELEASE, which may win a claim that the caller must give back.
//
// Up to 0.2.1: nodes lack the option DEFER.
func (p *Process) legacyAbandon(ctx context.Context, resource, owner string) (c Completion, last bool, err error) {
	return p.dereference(ctx, resource, owner)
}

// pythonPrefix is the resource prefix of updates from phonon and the Python client.
const pythonPrefix = "phonon_Update."

// legacyOwnsUntyped reports whether a record under the cache's prefix has no type, and is the cache's. The default
// prefix excludes the Python client's keys.
//
// Up to 0.2.1, stored data: records have no type.
func (c *Cache[T]) legacyOwnsUntyped(resource, recordType string) bool {
	return recordType == "" && (!strings.HasPrefix(resource, pythonPrefix) || strings.HasPrefix(c.o.Prefix, pythonPrefix))
}
