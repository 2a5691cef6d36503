package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"phonond/client/admin"
)

// generationID identifies a record.
type generationID struct {
	resource   string
	generation uint64
}

// tracker holds the generations that a cache has ended and that are not known to be stored, so that a later flush
// can wait for them. Dead letters stay until a flush has reported them.
type tracker struct {
	generations map[string][]uint64 // ascending
	size, limit int
	// overflowed is when a generation was last omitted because of the limit; zero if none is unaccounted for.
	overflowed time.Time
}

func (t *tracker) add(id generationID) {
	list := t.generations[id.resource]
	i, found := slices.BinarySearch(list, id.generation)
	switch {
	case found:
	case t.size >= t.limit:
		t.overflowed = time.Now()
	default:
		t.generations[id.resource] = slices.Insert(list, i, id.generation)
		t.size++
	}
}

func (t *tracker) remove(id generationID) {
	list := t.generations[id.resource]
	i, found := slices.BinarySearch(list, id.generation)
	if !found {
		return
	}
	t.size--
	if len(list) == 1 {
		delete(t.generations, id.resource)
	} else {
		t.generations[id.resource] = slices.Delete(list, i, i+1)
	}
}

// allTracked returns the tracked generations.
func (x *executor) allTracked() []generationID {
	x.mu.Lock()
	defer x.mu.Unlock()
	all := make([]generationID, 0, x.tracked.size)
	for resource, list := range x.tracked.generations {
		for _, g := range list {
			all = append(all, generationID{resource: resource, generation: g})
		}
	}
	return all
}

// trackedOf returns the tracked generations of a resource.
func (x *executor) trackedOf(resource string) (all []generationID) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, g := range x.tracked.generations[resource] {
		all = append(all, generationID{resource: resource, generation: g})
	}
	return all
}

func (x *executor) untrack(id generationID) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.tracked.remove(id)
}

// checkTracked periodically asks the cluster about the tracked generations. It forgets those that other processes have
// stored, and claims those that are ready.
//
// It runs until the process ends, or until the executor has been replaced and tracks nothing.
func (x *executor) checkTracked() {
	next := func() bool {
		if pause(x.polling, jitter(x.p.o.TTL/2)) {
			return true
		}
		return len(x.allTracked()) > 0 && pause(x.p.ctx, jitter(x.p.o.TTL/2))
	}
	for next() {
		w := x.watch(x.p.ctx)
		w.add(x.allTracked(), true)
		for w.ask(x.p.ctx) {
		}
		w.close()
	}
}

// awaitUntracked waits for the generations that the tracker had no room for. Their names are unknown, so it lists the
// unstored records of the cache's type, and waits for all that had their first merge before the last overflow. A
// listing may be incomplete, so it repeats that until none is found.
//
// A dead letter whose first merge was before oldest predates this cache, and is ignored.
func (w *watcher) awaitUntracked(ctx context.Context, oldest time.Time) failures {
	x := w.x
	x.mu.Lock()
	overflowed := x.tracked.overflowed
	x.mu.Unlock()

	for found := !overflowed.IsZero(); found; {
		asked := time.Now()
		rows, err := x.list(ctx, fullListing, "")
		if err != nil {
			err = fmt.Errorf("list the unstored records: %w", err)
			return failures{{resource: x.prefix + "*", err: pendingError(err)}}
		}
		found = false
		for _, row := range rows {
			// The margin covers the differences between the clocks of the nodes.
			merged := asked.Add(-time.Duration(row.AgeMs) * time.Millisecond)
			tooRecent := row.AgeMs >= 0 && merged.After(overflowed.Add(time.Second))
			earlierDeadLetter := row.State == admin.RecordDead && merged.Before(oldest)
			if row.State == admin.RecordOpen || tooRecent || earlierDeadLetter {
				continue
			}
			w.add([]generationID{{resource: row.Resource, generation: row.Generation}}, false)
			found = true
		}

		if failed := w.wait(ctx); len(failed) > 0 {
			if !slices.ContainsFunc(failed, failure.isPending) { // like tracked dead letters, these are reported once
				x.accountFor(overflowed)
			}
			return failed
		}
	}
	x.accountFor(overflowed)
	return nil
}

// accountFor notes that a flush has dealt with the generations that were omitted until the given time.
func (x *executor) accountFor(overflowed time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.tracked.overflowed.Equal(overflowed) {
		x.tracked.overflowed = time.Time{}
	}
}
