package mirrortoredis

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// cursor records the progress of a group's copy and its current writer. It is stored in the target: see the
// package comment.
type cursor struct {
	cluster   string // the cluster's id
	epoch     uint64 // the group's epoch
	version   uint64 // all changes up to this version of the group's state are in the target
	index     uint64 // the log index of the entry that produced version
	seen      uint64 // the state version of the writer's replica at its last transaction; may be ahead of the copy
	offset    int64  // Unix time minus cluster clock, in ms, as used for the expiry times in the target
	writer    string // the writer's node id, "" for none
	heartbeat uint64 // heartbeat counter, incremented by every update
	selection string // checksum of the settings that choose which keys to copy: see [Target.selection]

	// The fields below are "" in cursors written by release 0.2.1 or older. See ownership.go.

	generation string // identifies the last disaster recovery that the writer's replica has seen, in decimal
	ownership  string // the keys that the group owns, according to the writer
	changed    string // the value of heartbeat when the two fields above last changed, "" if never
	basis      string // checksum of all groups' key ownership when the last full resync started

	// The fields below are "" in cursors written by release 0.3.0 or older. See succession.go.

	origin string // [Restore.Origin] of the cluster, "" if it was not restored
	time   string // the writer's Unix time in ms, in decimal

	// Releases up to 0.5.0 neither write nor clear the fields below.

	scope   string // the [scope] that the cluster owns: see claim.go
	server  string // the [server] as the writer last read it: see audit.go
	state   string // "" if the copy is complete, otherwise the writer's node id, a space and its [State]
	swapped string // "1" if [progress.swapped]
}

// firstGeneration is the value of cursor.generation for a group that never had a disaster recovery.
const firstGeneration = "0"

// lostEpoch is the epoch of a cursor whose history the group has lost. No replica reaches it, so none writes.
const lostEpoch = math.MaxUint64

// cursorKey goes between the target's prefix and the group name in a cursor's key.
const cursorKey = "phonond:mirror:"

// cursorFields are the names of the hash's fields, in the order of the struct. Three differ from the struct's: beat is
// heartbeat, choice is selection, and life is generation.
var cursorFields = []string{
	"cluster", "epoch", "version", "index", "seen", "offset", "writer", "beat", "choice",
	"life", "ownership", "changed", "basis",
	"origin", "time",
	"scope", "server", "state", "swapped",
}

// errCursor is returned for a hash that is not a valid cursor.
var errCursor = errors.New("is not a mirror cursor")

// exists reports whether the target has a cursor.
func (c cursor) exists() bool { return c.cluster != "" }

// timestamp returns this node's time, in the form of cursor.time.
func timestamp() string { return strconv.FormatInt(time.Now().UnixMilli(), 10) }

// writtenAt returns the Unix time in ms at which the cursor was written, or 0 if that is unknown.
func (c cursor) writtenAt() int64 {
	ms, _ := strconv.ParseInt(c.time, 10, 64)
	return ms
}

// writerState returns the state of the copy according to its writer.
func (c cursor) writerState() State {
	if !c.exists() {
		return Resync
	}
	if state, ok := strings.CutPrefix(c.state, c.writer+" "); ok {
		return State(state)
	}
	return OK
}

// setWriterState records the state of the copy. The writer must be set.
func (c *cursor) setWriterState(state State) {
	c.state = ""
	if state != OK {
		c.state = c.writer + " " + string(state)
	}
}

// compare orders a group's cursors in two servers, like [cmp.Compare]. It returns 1 if c's server was written to more
// recently.
func (c cursor) compare(o cursor) int {
	return cmp.Or(
		cmp.Compare(c.epoch, o.epoch),
		cmp.Compare(c.seen, o.seen),
		cmp.Compare(c.writtenAt(), o.writtenAt()),
		cmp.Compare(c.heartbeat, o.heartbeat),
	)
}

// values returns the values in the order of cursorFields.
func (c cursor) values() []any {
	return []any{
		c.cluster, c.epoch, c.version, c.index, c.seen, c.offset, c.writer, c.heartbeat, c.selection,
		c.generation, c.ownership, c.changed, c.basis,
		c.origin, c.time,
		c.scope, c.server, c.state, c.swapped,
	}
}

// write returns the command that stores the cursor.
func (c cursor) write(key string) []any { return append([]any{"HMSET", key}, c.pairs()...) }

// pairs returns the names and values of the fields.
func (c cursor) pairs() (args []any) {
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

// parseCursor parses the reply to [readCursor], which has one element for each of cursorFields, nil if the field is
// missing. If all are missing, the target has no cursor, and the result is the zero value.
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

	c.cluster = text[0]
	c.writer = text[6]
	c.selection = text[8]
	c.generation = text[9]
	c.ownership = text[10]
	c.changed = text[11]
	c.basis = text[12]
	c.origin = text[13]
	c.time = text[14]
	c.scope = text[15]
	c.server = text[16]
	c.state = text[17]
	c.swapped = text[18]

	for i, p := range map[int]*uint64{1: &c.epoch, 2: &c.version, 3: &c.index, 4: &c.seen, 7: &c.heartbeat} {
		*p, err = strconv.ParseUint(text[i], 10, 64)
		if err != nil {
			return cursor{}, fmt.Errorf("%w: its %s is %q", errCursor, cursorFields[i], text[i])
		}
	}
	c.offset, err = strconv.ParseInt(text[5], 10, 64)
	if err != nil || c.cluster == "" {
		return cursor{}, errCursor
	}
	return c, nil
}
