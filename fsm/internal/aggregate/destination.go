package aggregate

import (
	"hash/crc32"
	"strings"
)

// Destination says where a worker stores an aggregator: "table:NAME", "table:SCHEMA.NAME", [Store] or [Unguarded].
type Destination string

const (
	// Store is a function of the application, which writes in the guard's transaction.
	Store Destination = "store"
	// Unguarded is a function of the application, without a guard.
	Unguarded Destination = "unguarded"

	tablePrefix = "table:"
)

// Valid reports whether d has one of the forms of a destination.
func (d Destination) Valid() bool { return d == Store || d == Unguarded || d.IsTable() }

// IsTable reports whether the destination is a table.
func (d Destination) IsTable() bool {
	return len(d) > len(tablePrefix) && strings.HasPrefix(string(d), tablePrefix)
}

// table returns the parts of a table's name, with ASCII letters in lower case.
func (d Destination) table() (schema, name string) {
	lower := []byte(d[len(tablePrefix):])
	for i, b := range lower {
		if 'A' <= b && b <= 'Z' {
			lower[i] += 'a' - 'A'
		}
	}
	if schema, name, qualified := strings.Cut(string(lower), "."); qualified {
		return schema, name
	}
	return "", string(lower)
}

// SameTable reports whether both destinations are the same table. Their names must be resolved by the database, after
// which only a table in MySQL's default database lacks a schema.
func (d Destination) SameTable(other Destination) bool {
	if !d.IsTable() || !other.IsTable() {
		return false
	}
	schema, name := d.table()
	otherSchema, otherName := other.table()
	return name == otherName && schema == otherSchema
}

// Conflicts reports whether workers with two resolved destinations would split an aggregator's rows. A function may
// write the table that another worker names.
func (d Destination) Conflicts(other Destination) bool {
	return (d == Unguarded) != (other == Unguarded) || d.IsTable() && other.IsTable() && !d.SameTable(other)
}

// SurelyConflicts is like Conflicts for names as users spell them, which may leave out any schema.
func (d Destination) SurelyConflicts(other Destination) bool {
	if !d.IsTable() || !other.IsTable() {
		return d.Conflicts(other)
	}
	schema, name := d.table()
	otherSchema, otherName := other.table()
	return name != otherName || schema != otherSchema && schema != "" && otherSchema != ""
}

// Key returns a number that is the same for all aggregators that may write one table. What a function writes is
// unknown, so all functions have one number, which no table has.
func (d Destination) Key() int64 {
	if !d.IsTable() {
		return 1 << 32
	}
	_, name := d.table()
	return int64(crc32.ChecksumIEEE([]byte(name)))
}

// String describes the destination in an error.
func (d Destination) String() string {
	switch {
	case d.IsTable():
		return "the table " + string(d[len(tablePrefix):])
	case d == Store:
		return "a function with a guard"
	}
	return "a function without a guard"
}
