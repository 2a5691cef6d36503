//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// The keys of an aggregator, by a part of their names. The sources' totals depend on the first group, so a trial
// deletes each subset of it.
var (
	vitalParts = []string{".head", ".sources", ".rows.", ".completions", ".nodelist"}
	otherParts = []string{".writers", ".dead", ".refcount", ".destination", ".fingerprints"}
)

// deleteParts deletes keys of the aggregator while a worker stores a generation, before or after its commit.
func (t *trial) deleteParts(ctx context.Context) error {
	var faults []action
	for subset := 1; subset < 1<<len(vitalParts); subset++ {
		var parts []string
		for i, part := range vitalParts {
			if subset&(1<<i) != 0 {
				parts = append(parts, part)
			}
		}
		faults = append(faults, deleteKeys(parts...))
	}
	for _, part := range otherParts {
		faults = append(faults, deleteKeys(part))
	}
	return t.loseKeys(ctx, faults)
}

// flushDB empties the cluster's database at each of those points of each worker.
func (t *trial) flushDB(ctx context.Context) error {
	flush := func(context.Context, *injection) error {
		_, err := t.Call("FLUSHDB")
		return err
	}
	return t.loseKeys(ctx, slices.Repeat([]action{flush}, len(rig.Clients)*len(storingPoints)))
}

// recounted empties the cluster's database while no worker stores. A process that only adds then reads the source from
// its start, because it cannot know the guard's positions.
func (t *trial) recounted(ctx context.Context) error {
	if err := t.quitWorkers(ctx); err != nil {
		return err
	}
	if err := t.countAgain(); err != nil {
		return err
	}
	contents, err := t.db.contents(ctx)
	if err := errors.Join(err, t.eachWorker((*worker).start)); err != nil {
		return err
	}
	return t.refuseAndResolve(ctx, foreign, contents, "--replay")
}

// countAgain keeps the readers idle: one that notices the loss declares the aggregator with CONFIRM, which stops sources.
func (t *trial) countAgain() error {
	t.readers.reading.Lock()
	defer t.readers.reading.Unlock()
	for _, command := range [][]string{
		{"FLUSHDB"},
		{"AGG.DECLARE", t.name, "n", "sum", "total", "sum"},
		{"AGG.ADD", t.name, "SOURCE", source, "", "1", "FIELDS", "2", "n", "total", "1", "1", "1"},
	} {
		if _, err := t.Call(command...); err != nil {
			return err
		}
	}
	return nil
}

// storingPoints are before a worker has read its rows, before its commit, and after it. Their number has no common
// factor with that of the workers, so that taking turns at both reaches each pair.
var storingPoints = []point{
	{command: "AGG.READ"},
	{command: "AGG.READ", after: true},
	{command: "AGG.REJECT", after: true},
	{command: "AGG.DONE"},
}

func (t *trial) loseKeys(ctx context.Context, faults []action) error {
	replays := 0
	for i, fault := range faults {
		w, p := t.workers[i%len(t.workers)], storingPoints[i%len(storingPoints)]
		t.earlyEnds += 2
		if err := t.inject(ctx, w, p, []action{fault}); err != nil {
			return fmt.Errorf("fault %d, %s at %+v: %w", i, w, p, err)
		}
		n, err := t.settle(ctx)
		if err == nil {
			err = t.checkNoneWrong(ctx)
		}
		if err != nil {
			return fmt.Errorf("after fault %d, %s at %+v: %w", i, w, p, err)
		}
		replays += n
	}
	t.Notef("%d faults, %d replays", len(faults), replays)
	return nil
}

// checkNoneWrong fails unless the database has the source's events from the first one on, each once.
func (t *trial) checkNoneWrong(ctx context.Context) error {
	totals, err := t.db.totals(ctx)
	got := totals["1"]
	if want := expected(1, got.N*sourceKeys); err == nil && got.Total != want.Total {
		err = fmt.Errorf("the key 1 is %+v, want %+v", got, want)
	}
	return err
}

func deleteKeys(parts ...string) action {
	return func(_ context.Context, in *injection) error {
		keys, err := in.trial.Call("KEYS", "*")
		if err != nil {
			return err
		}
		command := []string{"DEL"}
		for _, key := range keys.Elems {
			if slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(key.Str, part) }) {
				command = append(command, key.Str)
			}
		}
		if len(command) == 1 {
			return fmt.Errorf("no key has any of %q in its name: %v", parts, keys)
		}
		_, err = in.trial.Call(command...)
		return err
	}
}
