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

	"phonond/cmd/internal/poll"
	"phonond/fsm"
	"phonond/redisproto/errprefix"
)

// Replacement is the result of an in-place restore or its dry run.
type Replacement struct {
	Summary Summary `json:"backup"`
	Places  []Place `json:"places"`
	Kept    int     `json:"kept"` // locks and phonon resources left unchanged because clients hold them
	// This run repeats an earlier release's interrupted restore, which left keys missing.
	Repeated bool `json:"repeated,omitempty"`
	// Skipped names the phonon resources whose values were not restored because processes are using them.
	Skipped []string `json:"skipped,omitempty"`
	Saved   string   `json:"saved,omitempty"` // the file with the previous keys
	TookMs  int64    `json:"took_ms"`
	// Aggregators lists the aggregators among Skipped. Each holds its own reference, so it is skipped even when idle.
	Aggregators []string `json:"-"`
	// Unconfirmed names the nodes that have not confirmed the restored functions, and may run the old ones.
	Unconfirmed []string `json:"unconfirmed,omitempty"`
	// Applied is set only with [Job.WithUsers].
	Applied *Applied `json:"applied,omitempty"`
}

// ErrCommitted is wrapped by errors that occur after an in-place restore has committed. The cluster completes
// it unaided.
var ErrCommitted = errors.New("the restore is committed")

// ErrRecovered is returned if a group was recovered during an in-place restore, which may thus be incomplete.
var ErrRecovered = errors.New(
	"a group was recovered during the restore, and may have kept its old keys: run the restore again")

// ErrUsers is wrapped by errors that occur after all keys have been replaced.
var ErrUsers = errors.New("the keys are restored, but not all users and settings")

// ErrRolledBack is returned if something other than this job aborted an in-place restore before its commit.
var ErrRolledBack = errors.New(
	"the restore was cancelled, its lease has expired, a group was recovered, or another restore has taken over")

const (
	// renewEvery is the lease renewal interval, well below the lease duration.
	renewEvery = 5 * time.Second
	// pollEvery is how often a job polls for the completion of a committed restore.
	pollEvery = 100 * time.Millisecond
)

// replacement is an in-place restore in progress: one that replaces the keys of a cluster that is serving clients. It
// is a transaction across the groups, driven by these subcommands of PHONON.RESTORE:
//
//	OPEN    starts the restore, with a lease that RENEW extends
//	STAGE   uploads a part of the backup, which the groups keep beside their keys
//	FENCE   blocks the affected keys, so that their last values can be saved
//	COMMIT  has the groups replace the keys, which they complete without this process
//
// Until the commit, CANCEL or the expiry of the lease rolls the restore back.
type replacement struct {
	*plan
	Replacement
	id   string
	file io.ReadSeeker
}

// Replace replaces the cluster's keys that start with prefix by those in the backup. It passes save a function
// that writes a backup of the cluster's previous keys. If dry is set, nothing changes and save is not called.
//
// If Replace returns an error, no key has changed unless pending is true. In that case the outcome is unknown,
// or the error wraps [ErrCommitted], [ErrRecovered] or [ErrUsers]. The cluster always completes or rolls back the
// replacement of keys unaided.
func (j *Job) Replace(
	ctx context.Context, file io.ReadSeeker, prefix string, dry bool, save func(func(io.Writer) error) error,
) (_ Replacement, pending bool, err error) {
	began := time.Now()
	r := &replacement{plan: j.newPlan(prefix, true), id: rand.Text(), file: file}
	err = r.check(ctx)
	if err == nil && !dry {
		pending, err = r.run(ctx, save)
	}
	if err == nil && !dry && j.WithUsers {
		r.Applied = new(Applied)
		if err = j.restoreUsersAndSettings(ctx, r.Summary.metadata, r.Applied); err != nil {
			pending = true
			err = fmt.Errorf("%w: %v", ErrUsers, err)
		}
	}

	r.Skipped = slices.Sorted(maps.Keys(r.skipped))
	r.Aggregators = slices.Sorted(maps.Keys(r.aggregators))
	r.Places = r.sortedPlaces()
	r.Kept = r.kept
	r.TookMs = time.Since(began).Milliseconds()
	return r.Replacement, pending, err
}

// Unsaved is a save argument for [Job.Replace] that discards the previous keys.
func Unsaved(func(io.Writer) error) error { return nil }

// check reads the whole backup without changing anything. It returns an error if the cluster cannot restore it,
// or if neither the backup nor the cluster has a key with the prefix.
func (r *replacement) check(ctx context.Context) (err error) {
	_, err = r.step(ctx, "CHECK", r.prefix)
	if err == nil {
		err = r.compare(ctx)
	}
	if err != nil {
		return err
	}

	r.Summary, err = r.verify(ctx, r.file, r.counter(r.file))
	if err != nil {
		return err
	}
	if len(r.Summary.Missing) > 0 { // even with a prefix, since a hash tag can put any key into a missing group
		return fmt.Errorf("the backup is partial, and --replace would delete what it lacks: %s\n"+
			"Restore it into an empty cluster, and copy keys from there with \"phononctl import\"", r.Summary.Lacks())
	}

	s, err := r.State(ctx)
	if err != nil {
		return err
	}
	r.Repeated = s.Partial()
	if r.prefix != "" && len(r.places)+len(r.sent)+r.kept == 0 && !r.Repeated {
		return fmt.Errorf(
			"neither the backup nor the cluster has a key that begins with %q: --prefix is a literal prefix, not a pattern",
			r.prefix)
	}

	deletes := slices.ContainsFunc(r.sortedPlaces(), func(p Place) bool { return p.Deleted > 0 })
	if r.RefuseEmpty && r.Summary.Empty() && !r.Summary.Undo && deletes && !r.Repeated {
		return fmt.Errorf("the backup has no keys, so --replace would only delete: %s\n"+
			"Choose a backup from before the loss. To delete all keys, use FLUSHALL", r.Summary.Source())
	}

	r.closedBy = s.ID
	r.saving = true
	err = r.checkCapacity(ctx)
	if errprefix.NoCapacity.Matches(err) {
		return fmt.Errorf("%w\nThe backup is staged alongside the existing keys. Free up capacity, raise the limit, or restore in parts with --prefix",
			err)
	}
	return err
}

// run prepares and commits the restore, and waits for its completion. pending is true if keys may have changed although
// there is an error.
func (r *replacement) run(ctx context.Context, save func(func(io.Writer) error) error) (pending bool, err error) {
	commit, err := r.prepare(ctx, save)
	sent := err == nil
	if sent {
		var reply any
		reply, err = r.step(ctx, commit...)
		r.Unconfirmed = stringList(reply)
	}
	if err != nil {
		// Try to roll back. The reply to CANCEL also shows whether a COMMIT that seemed to fail has taken effect.
		switch failed := r.cancel(ctx, r.id); {
		case errprefix.RestoreCommitted.Matches(failed): // the commit succeeded, and only its reply was lost
		case errprefix.RestoreEnded.Matches(err):
			return false, ErrRolledBack // something else had already ended the restore
		case failed == nil, errprefix.RestoreEnded.Matches(failed),
			errprefix.NoRestore.Matches(failed):
			return false, err // the restore is rolled back, or never began
		default:
			return sent, err // CANCEL has failed too, so the outcome is unknown if COMMIT was sent
		}
	}

	s, err := r.await(ctx)
	switch {
	case err != nil:
		return true, fmt.Errorf("%w, but not complete yet: %w", ErrCommitted, err)
	case s.Doubtful == r.id:
		return true, ErrRecovered
	}
	return false, nil
}

// prepare uploads the backup, blocks the affected keys and saves their values. It returns the commit command.
func (r *replacement) prepare(ctx context.Context, save func(func(io.Writer) error) error) (commit []any, err error) {
	if _, err := r.step(ctx, "OPEN", r.id, r.prefix); err != nil {
		return nil, err
	}
	defer r.keepRenewing(ctx)()

	number := 0
	stage := func(items []fsm.BackupItem) error {
		number++
		r.addProgress("staging", len(items))
		_, err := r.step(ctx, "STAGE", r.id, number, []byte(fsm.BlockOf(items)))
		return err
	}
	functions, err := eachBlock(r.file, func(b fsm.Block) error {
		items, err := b.Items()
		items = slices.DeleteFunc(items, func(i fsm.BackupItem) bool { return !r.sends(i) })
		if err != nil || len(items) == 0 {
			return cmp.Or(err, ctx.Err())
		}
		return r.sendPaced(ctx, items, stage)
	})
	if err == nil && r.prefix == "" {
		err = r.sendSource(ctx, r.id, r.Summary.Header)
	}
	if err != nil {
		return nil, err
	}

	if _, err := r.step(ctx, "FENCE", r.id); err != nil {
		return nil, err
	}
	if !r.Repeated { // when an interrupted restore is repeated, its first attempt has already saved all keys
		err = save(func(w io.Writer) error {
			_, err := r.Create(ctx, w)
			return err
		})
	}

	commit = []any{"COMMIT", r.id, r.Summary.token(time.Now())}
	if functions != nil && r.prefix == "" {
		commit = append(commit, functions)
	}
	return commit, err
}

// keepRenewing sends PHONON.RESTORE RENEW until stop is called, so that the restore does not time out.
func (r *replacement) keepRenewing(ctx context.Context) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	go func() {
		for poll.Sleep(ctx, renewEvery) {
			r.step(ctx, "RENEW", r.id) // ignore errors: if the lease has expired, the next step of the restore fails
		}
	}()
	return stop
}

// cancel rolls a restore back, even if ctx is done.
func (j *Job) cancel(ctx context.Context, id string) error {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer stop()
	_, err := j.step(ctx, "CANCEL", id)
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
		if !poll.Sleep(ctx, pollEvery) {
			return s, ctx.Err()
		}
	}
}
