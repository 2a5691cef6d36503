package datatype

import (
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
)

// EncodingLimits holds Redis's size thresholds for storing collections in a compact encoding.
type EncodingLimits struct {
	HashEntries, HashValue int64 // hash-max-listpack-entries, and hash-max-listpack-value in bytes
	SetEntries             int64 // set-max-intset-entries
	ZSetEntries, ZSetValue int64 // zset-max-listpack-entries, and zset-max-listpack-value in bytes
}

// DefaultEncodingLimits holds Redis's defaults. The order of elements in replies always follows these, whatever
// is configured, so that all replicas agree.
var DefaultEncodingLimits = EncodingLimits{
	HashEntries: 512,
	HashValue:   64,
	SetEntries:  512,
	ZSetEntries: 128,
	ZSetValue:   64,
}

// EncodingOf returns the encoding that Redis would use for a value that is not a string.
func EncodingOf(o object.Object, p *EncodingLimits) string {
	switch o := o.(type) {
	case object.Hash:
		if isCompact(o.Elements, p.HashEntries, func(name, value string) bool {
			return int64(max(len(name), len(value))) <= p.HashValue
		}) {
			return "listpack"
		}
	case object.Set:
		if isCompact(o.Elements, p.SetEntries, func(name string, _ struct{}) bool {
			_, ok := numeric.ParseInt(name)
			return ok
		}) {
			return "intset"
		}
	case object.ZSet:
		if isCompact(o.Scores, p.ZSetEntries, func(name string, _ float64) bool {
			return int64(len(name)) <= p.ZSetValue
		}) {
			return "listpack"
		}
		return "skiplist"
	case object.List:
		return "quicklist"
	case *stream.Stream:
		return "stream"
	}
	return "hashtable"
}

// isCompact reports whether there are at most limit elements, all of which fit.
func isCompact[V any](e object.Elements[V], limit int64, fits func(name string, val V) bool) bool {
	if int64(e.Len()) > limit {
		return false
	}
	for name, val := range e.Each {
		if !fits(name, val) {
			return false
		}
	}
	return true
}
