package changefeed

import "iter"

// Summary describes a key at one moment. It is immutable, and can be read while the machine applies further entries.
type Summary interface {
	// Type returns the type of the value as TYPE prints it.
	Type() string
	// Len returns the number of elements, or the length of a string in bytes.
	Len() int
	// Bytes estimates the memory of the value, in bytes.
	Bytes() int64
	// Version returns the key's version, which increases with every write to the key.
	Version() uint64
	// ExpireAt returns the Unix time in ms at which the key expires, 0 for never.
	ExpireAt() int64
	// Held reports whether the key has holders (of a lock, permits or references), or is probably a lock: a string
	// with a TTL that was stored by SET NX or a similar command.
	Held() bool
}

// Image is a [Summary] with the key's value, which is immutable too.
type Image interface {
	Summary
	// Elements yields the value's contents for comparison: field and value for a hash, member and formatted score
	// for a sorted set, each element of a list or set, or the string itself. For a stream it yields the id, field
	// names and values of each entry.
	Elements() iter.Seq2[string, string]

	// Build returns Redis commands that create the value, without its deadline, under a key that does not exist. All
	// arguments are strings. A command has at most about [MaxCommandBytes] and [MaxCommandElements], unless a
	// single element is longer.
	Build(key string) iter.Seq[[]any]
	// Patch returns Redis commands that turn the key's value before change c into i. They do not set the deadline,
	// and are empty if only the deadline changed. ok is false if the old value is unknown, or if sending i whole is
	// no more expensive.
	//
	// Always set the deadline after the commands, in the same transaction. If the key has just expired in the
	// target, the commands create a partial value, which the past deadline then deletes.
	Patch(c *Change, key string) (commands [][]any, ok bool)
	// PatchDeadline returns the Unix time in ms at which the old value expires in the target, and by which the
	// commands of [Image.Patch] must therefore have run. 0 means no limit.
	PatchDeadline(c *Change) int64
}

// Size limits for the commands that Build generates, because each one blocks the target Redis while it runs.
const (
	MaxCommandBytes    = 64 << 10
	MaxCommandElements = 512
	MaxCommandString   = 128 << 10 // bytes per string command; cheap for Redis, but the network may be slow
)
