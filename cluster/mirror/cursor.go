package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
)

// cursor says how far the copy of a group's keys is, and who the writer is. It is stored in the
// target: see "How a copy works" at the top of this package.
type cursor struct {
	cluster string // the cluster's id
	epoch   uint64 // the group's epoch
	version uint64 // all changes up to this version of the group's state are in the target
	index   uint64 // the log entry of that version
	seen    uint64 // the version that the writer's replica had at its last transaction; it may be newer than version
	offset  int64  // unix time minus cluster clock, in ms, with which the deadlines in the target were computed
	writer  string // the id of the writer, "" for none
	beat    uint64 // grows by one with each update of the cursor
	choice  string // a checksum of what is copied: see [Target.choice]

	// The fields below are "" until a release newer than b77a793 has written the cursor. See ownership.go.

	life      string // the life of the writer's replica, in decimal
	ownership string // which keys the writer takes to be the group's
	changed   string // the beat with which life or ownership last changed, "" if neither ever has
	basis     string // what all cursors published when the last resync began
}

// firstLife is the life of a group that was never recovered.
const firstLife = "0"

// cursorKey is the middle part of a cursor's key: before it is the target's prefix, after it the
// group's name.
const cursorKey = "phonond:mirror:"

var cursorFields = []string{"cluster", "epoch", "version", "index", "seen", "offset", "writer", "beat", "choice", "life", "ownership", "changed", "basis"}

// errCursor is returned for a hash that is not a valid cursor.
var errCursor = errors.New("is not a cursor of the mirror")

// exists reports whether the target has a cursor.
func (c cursor) exists() bool { return c.cluster != "" }

// compare returns -1, 0 or 1 as [cmp.Compare] does. c and o are the cursors found at two addresses:
// the result is 1 if the server with c was written to later.
func (c cursor) compare(o cursor) int {
	return cmp.Or(cmp.Compare(c.epoch, o.epoch), cmp.Compare(c.seen, o.seen), cmp.Compare(c.beat, o.beat))
}

// values returns the values in the order of cursorFields.
func (c cursor) values() []any {
	return []any{c.cluster, c.epoch, c.version, c.index, c.seen, c.offset, c.writer, c.beat, c.choice, c.life, c.ownership, c.changed, c.basis}
}

// write returns the command that stores the cursor.
func (c cursor) write(key string) []any {
	args := []any{"HMSET", key}
	for i, v := range c.values() {
		args = append(args, cursorFields[i], v)
	}
	return args
}

// readCursor returns the command that reads a cursor, for [parseCursor].
func readCursor(key string) []any {
	args := []any{"HMGET", key}
	for _, f := range cursorFields {
		args = append(args, f)
	}
	return args
}

func parseCursor(reply any) (c cursor, err error) {
	list, _ := reply.([]any)
	if len(list) != len(cursorFields) {
		return c, errCursor
	}
	text := make([]string, len(list))
	none := 0
	for i, v := range list {
		s, ok := v.(string)
		if !ok {
			none++
		}
		text[i] = s
	}
	if none == len(list) {
		return c, nil
	}
	c.cluster, c.writer, c.choice = text[0], text[6], text[8]
	c.life, c.ownership, c.changed, c.basis = text[9], text[10], text[11], text[12]
	for i, p := range map[int]*uint64{1: &c.epoch, 2: &c.version, 3: &c.index, 4: &c.seen, 7: &c.beat} {
		if *p, err = strconv.ParseUint(text[i], 10, 64); err != nil {
			return cursor{}, fmt.Errorf("%w: its %s is %q", errCursor, cursorFields[i], text[i])
		}
	}
	if c.offset, err = strconv.ParseInt(text[5], 10, 64); err != nil || c.cluster == "" {
		return cursor{}, errCursor
	}
	return c, nil
}
