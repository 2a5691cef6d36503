package lockquery

import (
	"math"
	"slices"

	"phonond/fsm"
	"phonond/redisproto"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// Up to 0.3.0: old nodes do not track the ages and failures of records.

// legacyUntrackedRecords reports whether those figures are unknown, and so must not be shown as zero.
func (c *Commands) legacyUntrackedRecords() bool { return !c.State.Supports(feature.Jobs) }

// Up to 0.2.1: old nodes ignore KEY in LOCK.TOP and match parts of names.

// legacyUnfiltered reports whether a leader may have filled its reply with locks that q excludes.
func (q *topQuery) legacyUnfiltered(locks []resp.Value) bool {
	exact := q.match == "EXACT" || q.key != nil
	return exact && slices.ContainsFunc(locks, fromOlderLeader)
}

// legacyTop asks for all locks, and filters them on this node.
func (c *Commands) legacyTop(client *redisproto.Client, q *topQuery) (locks []resp.Value, errReply resp.Value) {
	replies, errReply := c.askOwners(client.Context(), client.DB(), q.request(math.MaxInt32)...)
	if errReply.IsError() {
		return nil, errReply
	}
	return slices.DeleteFunc(concat(replies), q.excludes), errReply
}

// fromOlderLeader reports whether a lock was listed by an older release, which does not send the field holder-count.
func fromOlderLeader(lock resp.Value) bool { return lock.Field("holder-count").Kind == resp.Nil }

// excludes reports whether the query's filters reject a lock.
func (q *topQuery) excludes(lock resp.Value) bool {
	_, involved := fsm.ClientFilter{Text: q.name, Exact: q.match == "EXACT"}.FilterReply(lock)
	otherKey := q.key != nil && lock.Field("key").Str != q.key[0]
	return !involved || otherKey
}
