package client

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"phonond/client/admin"
	"phonond/client/internal/wire"
)

// Normally, the process that ends a generation claims its completion in the same command. A completion is left
// unclaimed if that process dies, fails to store it, or has no room for it. Takeover is how such completions get
// executed: each executor polls the cluster for them, and claims those that it can handle.

const (
	// takeoverEvery is the interval between polls for completions that no process has claimed.
	takeoverEvery = time.Second
	// takeoverBatch is how many completions an executor claims at a time, unless its batches are larger. It is small
	// so that the processes share the work.
	takeoverBatch = 250
	// A poll lists up to shortListing records per group. Those may all be of no use to this process, so twice per
	// session TTL it lists up to fullListing.
	shortListing = 1000
	fullListing  = 100_000
	// refusalInterval is how often an executor reports a lasting refusal.
	refusalInterval = time.Minute
)

// OnCompletion calls f for each [Completion] that no process is handling, for example after a crash, if wants
// returns true for its resource. It polls at once and then about every second until the process ends, and handles
// one at a time. It leaves alone what an earlier [Cache] or callback of the process handles. Failures are logged with
// [slog]. If the process holds nothing else, it continues in a new session after losing one.
func (p *Process) OnCompletion(wants func(resource string) bool, f Complete) {
	p.newExecutor(handler{
		wants:   func(resource, _ string) bool { return wants(resource) },
		execute: func(ctx context.Context, batch []*job, _ []any) error { return f(ctx, batch[0].Completion) },
		onError: func(resource string, err error) {
			slog.Warn("phonond: completion failed", "resource", resource, "error", err)
		},
		batchSize:   1,
		concurrency: 1,
		capacity:    1,
	}, &p.callbacks)
}

// takeOverLoop claims unclaimed completions until x.polling ends. It leaves alone those of the earlier executors.
func (x *executor) takeOverLoop(earlier []*executor) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	listedFully := time.Now()
	for {
		x.mu.Lock()
		x.dispatch() // gives up the queue of a stalled executor
		x.mu.Unlock()

		count := shortListing
		if time.Since(listedFully) >= x.p.o.TTL/2 {
			count = fullListing
			listedFully = time.Now()
		}
		rows, err := x.list(x.p.ctx, count, admin.RecordReady)
		x.reportRefusal("list the abandoned records", err)
		rows = slices.DeleteFunc(rows, func(row admin.RecordInfo) bool {
			return slices.ContainsFunc(earlier, func(e *executor) bool { return e.handles(row) })
		})
		if x.takeOver(rows) {
			signal(x.rescan)
		}

		timer.Reset(jitter(min(takeoverEvery, x.p.o.TTL/2)))
		select {
		case <-x.rescan:
		case <-timer.C:
		case <-x.polling.Done():
		}
		if x.polling.Err() != nil {
			return
		}
	}
}

// handles reports whether the executor takes over a listed record.
func (x *executor) handles(row admin.RecordInfo) bool {
	return (x.types == nil || slices.Contains(x.types, row.Type)) && x.wants(row.Resource, row.Type)
}

// list returns the executor's records in the given states; "" stands for all.
func (x *executor) list(ctx context.Context, count int, states ...string) (rows []admin.RecordInfo, err error) {
	var commands [][]any
	for _, state := range states {
		args := wire.WithOptional([]any{"REF.RECORDS", "COUNT", count, "PREFIX", x.prefix}, "STATE", state)
		if x.types == nil {
			commands = append(commands, args)
		}
		for _, t := range x.types {
			commands = append(commands, append(slices.Clip(args), "TYPE", t))
		}
	}

	for _, r := range x.p.c.pipeline(ctx, commands) {
		part, err := wire.Decode[[]admin.RecordInfo](r.value, r.err)
		if err != nil {
			return nil, err
		}
		rows = append(rows, part...)
	}
	return slices.DeleteFunc(rows, func(row admin.RecordInfo) bool { return !x.handles(row) }), nil
}

// takeOver claims listed records as room allows, for up to takeoverEvery. It reports whether it has won any.
func (x *executor) takeOver(rows []admin.RecordInfo) (won bool) {
	// Suspects are records that may have crashed their executors. Only one is held at a time: see suspectCrashes.
	var ordinary, suspects []claimRequest
	for _, row := range rows {
		q := claimRequest{resource: row.Resource}
		if row.Crashes >= suspectCrashes {
			suspects = append(suspects, q)
		} else {
			ordinary = append(ordinary, q)
		}
	}

	stale := time.NewTimer(takeoverEvery)
	defer stale.Stop()
	for len(ordinary)+len(suspects) > 0 && x.polling.Err() == nil {
		x.mu.Lock()
		room := min(x.room(x.capacity), max(takeoverBatch, x.batchSize*x.concurrency), x.p.c.window.size())
		suspected := x.suspects > 0
		x.mu.Unlock()

		var requests []claimRequest
		if room > 0 && !suspected { // first, so that a steady supply of ordinary records cannot starve the suspects
			requests = takeFirst(&suspects, 1)
		}
		requests = append(requests, takeFirst(&ordinary, room-len(requests))...)
		for _, r := range x.claim(x.p.ctx, requests, false) {
			x.reportRefusal("claim an abandoned record", r.err)
			won = won || r.claim != nil
		}
		if len(requests) > 0 {
			continue
		}

		select {
		case <-x.freed:
		case <-stale.C:
			return won
		case <-x.polling.Done():
			return false
		}
	}
	return won
}

// leftovers returns what a closing flush takes over: the unclaimed records, and those of the resources that the
// executor is working on. Meanwhile, takeOverLoop may be claiming the same records.
func (w *watcher) leftovers(ctx context.Context) (all []generationID) {
	x := w.x
	// A record is queued, then ready, and then claimed. Looking in that order cannot miss one that moves on.
	rows, err := x.list(ctx, fullListing, admin.RecordQueued, admin.RecordReady)
	x.reportRefusal("list the abandoned records", err)
	for _, row := range rows {
		all = append(all, generationID{resource: row.Resource, generation: row.Generation})
	}

	x.mu.Lock()
	claimed := maps.Clone(x.active)
	for _, e := range w.events { // the listing may have missed what was behind a claim that has ended since
		claimed[e.resource]++
	}
	x.mu.Unlock()
	return append(all, x.lastGenerations(ctx, slices.Collect(maps.Keys(claimed)))...)
}

// lastGenerations returns the last finished record of each resource. If that is unknown, generation 1 stands in, which
// makes a watcher wait for the current claim only. With no bound, it would wait forever for a busy resource.
func (x *executor) lastGenerations(ctx context.Context, resources []string) (all []generationID) {
	type referenceInfo struct {
		Completions []struct {
			Generation uint64 `json:"generation"`
		} `json:"completions"`
	}
	var commands [][]any
	for _, resource := range resources {
		commands = append(commands, []any{"REF.INFO", resource})
	}
	for i, reply := range x.p.c.pipeline(ctx, commands) {
		id := generationID{resource: resources[i], generation: 1}
		info, err := wire.Decode[referenceInfo](reply.value, reply.err)
		x.reportRefusal("list the records of a resource", err)
		for _, c := range info.Completions {
			id.generation = max(id.generation, c.Generation)
		}
		all = append(all, id)
	}
	return all
}

// retire notes that the executor's cache is closed.
func (x *executor) retire() {
	x.p.mu.Lock()
	defer x.p.mu.Unlock()
	x.retired = true
	x.p.replaceRetired(x.types)
}

// replaceRetired stops the executors of the closed caches of one type, oldest first, as long as another executor of
// that type remains. Their callbacks may use a connection that is closed too. p.mu must be held.
func (p *Process) replaceRetired(types []string) {
	sameType := slices.DeleteFunc(slices.Clone(p.executors), func(x *executor) bool {
		return !slices.Equal(x.types, types)
	})
	left := len(sameType)
	for _, x := range sameType {
		if x.retired && left > 1 {
			left--
			x.stopPolling()
			p.executors = slices.DeleteFunc(p.executors, func(e *executor) bool { return e == x })
		}
	}
}

// reportRefusal passes an error of background work to onError if no retry can cure it, as with a missing permission.
// x.mu must not be held.
func (x *executor) reportRefusal(action string, err error) {
	if err == nil || isTransient(err) {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if time.Since(x.refused) >= refusalInterval {
		x.refused = time.Now()
		go x.onError(x.prefix, fmt.Errorf("cannot %s: %w", action, err)) // onError may close the cache or the process
	}
}
