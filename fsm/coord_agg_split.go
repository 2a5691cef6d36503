package fsm

import (
	"math/bits"
	"strconv"
	"strings"

	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// Without a guard, a worker halves the rows that its function rejects, and stores the halves under other idempotency
// keys. It records such a split first, so that no later attempt offers the whole to a function that may now take it. A
// path names the rows: "" is the generation, "0" its first half, "01" the second half of that, and so on.

// aggSplitNoOp answers the calls that record nothing, so that a generation without rejections costs no log entry.
func aggSplitNoOp(v *view, args [][]byte) (resp.Value, bool) {
	a, c, reply, ok := v.claimedRows(args)
	switch {
	case !ok:
		return reply, true
	case len(args) > 4:
		return resp.ErrSyntax, true
	case len(args) == 4: // the limit of a path's length bounds their number by that of the rows
		path := string(args[3])
		valid := strings.Trim(path, "01") == "" && len(path) <= bits.Len(uint(v.hash(a.rows(c.generation)).Len()))
		return resp.ErrSyntax, !valid
	}
	paths, claimed := []resp.Value{}, strconv.FormatUint(c.generation, 10)
	for _, split := range v.hash(a.part(splitsPart)).Listed(object.ByName) {
		if split.Value == claimed { // the others are those of generations that were dropped
			paths = v.appendElem(paths, resp.Str(split.Name))
		}
	}
	return resp.List(paths...), true
}

// aggSplitCmd implements AGG.SPLIT aggregator token [path].
func aggSplitCmd(t *txn, args [][]byte) resp.Value {
	a, errReply := t.boundAggregator(args[1])
	if errReply.IsError() {
		return errReply
	}
	c, _ := t.oldestCompletion(a.resource)
	t.editHash(a.part(splitsPart), func(h object.Hash) { h.Set(string(args[3]), strconv.FormatUint(c.generation, 10)) })
	return resp.OK
}
