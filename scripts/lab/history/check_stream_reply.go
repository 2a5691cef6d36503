package history

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// entryID is the id of a stream entry.
type entryID struct{ ms, seq uint64 }

// parseID parses an id. For "-" and "0" it returns the zero id, which no entry has.
func parseID(s string) (id entryID) {
	ms, seq, _ := strings.Cut(s, "-")
	id.ms, _ = strconv.ParseUint(ms, 10, 64)
	id.seq, _ = strconv.ParseUint(seq, 10, 64)
	return id
}

func (a entryID) String() string { return fmt.Sprintf("%d-%d", a.ms, a.seq) }

func (a entryID) compare(b entryID) int {
	return cmp.Or(cmp.Compare(a.ms, b.ms), cmp.Compare(a.seq, b.seq))
}

// shownEntry is a stream entry in a reply.
type shownEntry struct {
	id    entryID
	value string
}

// entriesIn returns the entries in the reply to a command on a single stream. For XADD that is the new entry.
func entriesIn(op *Op) (list []shownEntry) {
	v := op.Reply
	if op.Outcome != Answered || v.IsError() || isNil(v) {
		return nil
	}
	switch strings.ToLower(op.Args[0]) {
	case "xadd":
		return []shownEntry{{parseID(v.Str), op.Args[len(op.Args)-1]}}
	case "xread", "xreadgroup":
		if len(v.Elems) == 1 { // in RESP2, the reply has a [key, entries] pair for each stream
			v = v.Elems[0]
		}
		v = v.Elems[1]
	case "xautoclaim":
		v = v.Elems[1]
	case "xrange", "xclaim":
	default:
		return nil
	}
	for _, e := range v.Elems {
		shown := shownEntry{id: parseID(e.Elems[0].Str), value: "an entry without a value"}
		if fields := e.Elems[1].Elems; len(fields) == 2 {
			shown.value = fields[1].Str
		}
		list = append(list, shown)
	}
	return list
}

// readsNew reports whether a command asks a consumer group for entries that were never delivered.
func readsNew(args []string) bool {
	return strings.EqualFold(args[0], "xreadgroup") && args[len(args)-1] == ">"
}

// assigns reports whether a command assigns entries to a consumer, and does not just list pending ones.
func assigns(args []string) bool {
	return readsNew(args) || slices.Contains([]string{"xclaim", "xautoclaim"}, strings.ToLower(args[0]))
}

// consumerOf returns the consumer that XREADGROUP, XCLAIM or XAUTOCLAIM names.
func consumerOf(args []string) string { return args[3] }
