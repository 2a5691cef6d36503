package fsm

import (
	"strconv"

	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// While a resource's oldest completion is not stored, REF.MERGE with COALESCE goes into its newest one. So an outage
// leaves a few records per resource, however many flushes there are. The completion keeps its generation, so a
// client that waits for that generation also waits for the added updates.
//
// That is safe only if no executor has seen the completion. The application's database skips a generation that it has
// already stored, so updates that were added afterwards would be lost. Only the oldest completion can be claimed, so
// one that is still behind another has never had an executor. After a recovery or restore, however, the lost replicas
// or the backup's source cluster may have executed it. So a completion takes updates only while coalescingField names
// it, and recoveries and backups remove that field.

// coalescingField holds the generation of the completion that may take further updates.
const coalescingField = "coalescing"

// coalescing returns the completion that a merge goes into, if any.
func (v *view) coalescing(q *merge) (c completion, ok bool) {
	if !q.coalesce || q.split {
		return c, false
	}
	h, _ := get[object.Hash](v, q.resource.completions())
	prefix, _ := h.Get([]byte(coalescingField))
	generation, err := strconv.ParseUint(prefix, 10, 64)
	if err != nil || !h.Has([]byte(prefix+pendingSuffix)) || v.find([]byte(q.resource)) != nil {
		return c, false
	}
	// The completion must be behind an older one, so that no executor has seen it. And no newer one may have a payload,
	// or this update would be stored before earlier ones.
	queued, overtaken := false, false
	v.eachGeneration(h, func(n uint64, other string) bool {
		queued = queued || n < generation
		overtaken = n > generation && h.Has([]byte(other+".payload"))
		return !overtaken
	})
	c = v.readCompletion(h, generation, prefix)
	return c, queued && !overtaken && c.hasPayload() && c.recordType == q.recordType
}

// mergeQueued replaces the payload of a queued completion, and releases the reference.
func (t *txn) mergeQueued(q *merge, c completion) (releaseResult, resp.Value) {
	r := q.resource
	t.releaseStale(q)
	d, _ := t.dereference(r, q.owner, "", releaseCoalesced)
	c.modifications++
	if d.last {
		c.modifications += d.modifications
	}
	d.generation = c.generation
	d.modifications = c.modifications
	d.last = d.last || q.complete
	t.editCompletions(r, "hset", func(h object.Hash) {
		h.Set(c.prefix+".payload", string(q.payload))
		h.Set(c.prefix+pendingSuffix, strconv.FormatInt(c.modifications, 10))
	})
	return d, releaseReply(d.count, d.last, c, 0)
}

// allowCoalescing lets a generation that has just ended take further updates, if it is queued behind another.
func (t *txn) allowCoalescing(r resource, generation uint64) {
	h, _ := get[object.Hash](&t.view, r.completions())
	prefix := strconv.FormatUint(generation, 10)
	if oldest, ok := t.oldestCompletion(r); ok && oldest.generation < generation && h.Has([]byte(prefix+pendingSuffix)) {
		t.editCompletions(r, "hset", func(h object.Hash) { h.Set(coalescingField, prefix) })
	}
}

// endCoalescing makes all completions of a resource final.
func (t *txn) endCoalescing(r resource) {
	if h, _ := get[object.Hash](&t.view, r.completions()); h.Has([]byte(coalescingField)) {
		t.editCompletions(r, "hdel", func(h object.Hash) { h.Delete([]byte(coalescingField)) })
	}
}

// editCompletions changes fields of phonon_R.completions, and keeps its lock record.
func (t *txn) editCompletions(r resource, event string, change func(object.Hash)) {
	h, _ := get[object.Hash](&t.view, r.completions())
	l := t.lockOfMode(r.completions(), completions)
	h = edit(t, h)
	change(h)
	t.putCompletions(r, h, l, event)
}
