package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/fsm"
)

// Replacement says what a restore in place does, or would do.
type Replacement struct {
	Summary  Summary `json:"backup"`
	Places   []Place `json:"places"`
	Kept     int     `json:"kept"`               // keys that clients hold, and resources with references
	Repeated bool    `json:"repeated,omitempty"` // a restore of an earlier release was interrupted, so that keys were missing
	// Skipped names the resources whose payload or completions in the backup are not restored, because they have others.
	Skipped []string `json:"skipped,omitempty"`
	Saved   string   `json:"saved,omitempty"` // the file with the keys from before
	TookMs  int64    `json:"took_ms"`
}

// ErrCommitted is wrapped by the error of a restore in place that the cluster completes by itself.
var ErrCommitted = errors.New("the restore is committed")

// ErrRecovered is returned for a restore in place that has ended, but perhaps not in all groups.
var ErrRecovered = errors.New("a group was recovered during the restore, and may have kept its old keys: run the restore again")

// ErrRolledBack is returned for a restore in place that has ended before its commit, without this job's doing.
var ErrRolledBack = errors.New("the restore was cancelled, its lease has expired, a group was recovered, or another restore has taken over")

const (
	// renewEvery is well within the lease that the cluster grants.
	renewEvery = 5 * time.Second
	// pollEvery is how often a job asks whether the cluster has replaced the keys.
	pollEvery = 100 * time.Millisecond
)

// replacement is a restore in place under way.
type replacement struct {
	*plan
	Replacement
	id   string
	file io.ReadSeeker
}

// Replace restores the keys of a backup that begin with prefix, in place of those that the cluster has. save gets a function that
// writes a backup of what the cluster has before. If dry is set, nothing changes, and save is not called.
//
// If Replace returns an error, no key has changed unless pending is true. Then the outcome is not known, or the error wraps
// [ErrCommitted] or [ErrRecovered]. In all cases the cluster ends the restore by itself.
func (j *Job) Replace(ctx context.Context, file io.ReadSeeker, prefix string, dry bool, save func(func(io.Writer) error) error) (_ Replacement, pending bool, err error) {
	began := time.Now()
	r := &replacement{plan: j.newPlan(prefix, true), id: rand.Text(), file: file}
	if err = r.check(ctx); err == nil && !dry {
		pending, err = r.run(ctx, save)
	}
	r.Skipped = slices.Sorted(maps.Keys(r.skipped))
	r.Places, r.Kept, r.TookMs = r.sortedPlaces(), r.kept, time.Since(began).Milliseconds()
	return r.Replacement, pending, err
}

// Unsaved is the argument save of [Job.Replace] for those who do not keep what the cluster has before.
func Unsaved(func(io.Writer) error) error { return nil }

// check reads the whole backup, and returns an error if the cluster cannot restore it, or if neither of them has a key with the
// prefix. Nothing changes.
func (r *replacement) check(ctx context.Context) (err error) {
	_, err = r.step(ctx, "CHECK", r.prefix)
	if err == nil {
		err = r.compare(ctx)
	}
	if unknownCommand(err) {
		return errors.New("the node runs an older release: upgrade the cluster, or use the phononctl of its release")
	} else if err != nil {
		return err
	}
	if r.Summary, err = r.verify(ctx, r.file, r.addBlock); err != nil {
		return err
	}
	s, err := r.State(ctx)
	if err != nil {
		return err
	}
	if r.Repeated = s.Partial(); r.prefix != "" && len(r.places)+len(r.sent)+r.kept == 0 && !r.Repeated {
		return fmt.Errorf("neither the backup nor the cluster has a key that begins with %q: a prefix is the beginning of a key, not a pattern", r.prefix)
	}
	r.closedBy = s.ID
	if err = r.checkCapacity(ctx); redis.HasErrorPrefix(err, errPrefixNoCapacity) {
		return fmt.Errorf("%w\nThe backup is staged beside the present keys. Free some room, raise the limit, or restore it in parts with --prefix", err)
	}
	return err
}

func (r *replacement) run(ctx context.Context, save func(func(io.Writer) error) error) (pending bool, err error) {
	commit, err := r.prepare(ctx, save)
	sent := err == nil
	if sent {
		_, err = r.step(ctx, commit...)
	}
	if err != nil {
		switch failed := r.cancel(ctx); {
		case redis.HasErrorPrefix(failed, errPrefixCommitted): // only the reply was lost
		case redis.HasErrorPrefix(err, errPrefixEnded):
			return false, ErrRolledBack
		case failed == nil || redis.HasErrorPrefix(failed, errPrefixEnded) || redis.HasErrorPrefix(failed, errPrefixNoRestore):
			return false, err
		default:
			return sent, err
		}
	}
	switch s, err := r.await(ctx); {
	case err != nil:
		return true, fmt.Errorf("%w, but not complete yet: %w", ErrCommitted, err)
	case s.Doubtful == r.id:
		return true, ErrRecovered
	}
	return false, nil
}

// prepare stages the backup, fences the keys and saves them. It returns the command that commits.
func (r *replacement) prepare(ctx context.Context, save func(func(io.Writer) error) error) (commit []any, err error) {
	if _, err := r.step(ctx, "OPEN", r.id, r.prefix); err != nil {
		return nil, err
	}
	defer r.keepRenewing(ctx)()
	number := 0
	functions, err := eachBlock(r.file, func(b fsm.Block) error {
		b, n, err := b.Only(r.sends)
		if err != nil || n == 0 {
			return cmp.Or(err, ctx.Err())
		}
		number++
		r.addProgress("staging", n)
		_, err = r.step(ctx, "STAGE", r.id, number, []byte(b))
		return err
	})
	if err != nil {
		return nil, err
	}
	if _, err := r.step(ctx, "FENCE", r.id); err != nil {
		return nil, err
	}
	if !r.Repeated { // else the file of the first attempt has all keys
		err = save(func(w io.Writer) error { _, err := r.Create(ctx, w); return err })
	}
	commit = []any{"COMMIT", r.id, r.Summary.token(time.Now())}
	if functions != nil && r.prefix == "" {
		commit = append(commit, functions)
	}
	return commit, err
}

// keepRenewing renews the lease until stop is called.
func (r *replacement) keepRenewing(ctx context.Context) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	go func() {
		for sleep(ctx, renewEvery) == nil {
			r.step(ctx, "RENEW", r.id) // if the lease has expired, the next step says so
		}
	}()
	return stop
}

// cancel rolls the restore back, also if ctx has ended.
func (r *replacement) cancel(ctx context.Context) error {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer stop()
	_, err := r.step(ctx, "CANCEL", r.id)
	return err
}

// await waits until the cluster has replaced the keys.
func (r *replacement) await(ctx context.Context) (State, error) {
	r.addProgress("replacing", 0)
	for {
		s, err := r.State(ctx)
		if err != nil || s.InPlace != r.id {
			return s, err
		}
		if err := sleep(ctx, pollEvery); err != nil {
			return s, err
		}
	}
}
