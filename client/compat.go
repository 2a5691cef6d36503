package client

import "strings"

// pythonPrefix is the resource prefix of updates from phonon and the Python client.
const pythonPrefix = "phonon_Update."

// legacyOwnsUntyped reports whether a record under the cache's prefix has no type, and is the cache's. The default
// prefix excludes the Python client's keys.
//
// Up to 0.2.1, stored data: records have no type.
func (c *Cache[T]) legacyOwnsUntyped(resource, recordType string) bool {
	isPythons := strings.HasPrefix(resource, pythonPrefix) && !strings.HasPrefix(c.o.Prefix, pythonPrefix)
	return recordType == "" && !isPythons
}
