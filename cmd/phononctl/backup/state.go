package backup

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/cmd/internal/poll"
)

const (
	// retryFor is how long a step is retried. It covers the failure of a node and an election.
	retryFor   = 20 * time.Second
	retryEvery = 200 * time.Millisecond
	// cleanupTimeout bounds the cleanup of a failed or interrupted job.
	cleanupTimeout = 5 * time.Second
)

// step sends an idempotent subcommand of PHONON.RESTORE.
func (j *Job) step(ctx context.Context, args ...any) (any, error) {
	return j.retry(ctx, append([]any{"PHONON.RESTORE"}, args...))
}

// retry sends an idempotent command, and repeats it while nodes or leaders are unavailable.
func (j *Job) retry(ctx context.Context, args []any) (any, error) {
	deadline := time.Now().Add(retryFor)
	for {
		v, err := j.Client.Do(ctx, args...)
		refusedForNow := errors.Is(err, client.ErrNotApplied) && !redis.HasErrorPrefix(err, "MISCONF")
		transient := errors.Is(err, client.ErrUnknownOutcome) || refusedForNow
		if !transient || !j.reached.Load() || time.Now().After(deadline) || !poll.Sleep(ctx, retryEvery) {
			if err == nil {
				j.reached.Store(true)
			}
			return v, err
		}
	}
}

// groups returns the names of the groups that can own keys, including those of removed regions. A region that has
// become a witness is listed both for its group and as a witness, so skipping witnesses omits no group.
func (j *Job) groups(ctx context.Context) (names []string, err error) {
	regions, err := j.Client.Regions(ctx)
	for _, r := range regions {
		if !r.Witness {
			names = append(names, r.Name)
		}
	}
	return names, err
}

// State describes the cluster's running or interrupted restore.
type State struct {
	ID      string // id of the restore that shuts clients out; empty if there is none
	InPlace string // id of the in-place restore; empty if there is none
	// Id of the last in-place restore that may be incomplete, because a group was recovered after its commit.
	Doubtful string
	Advice   string // what an operator can do
}

// Partial reports whether a restore by an earlier release was interrupted and left keys missing. Clients are
// then shut out until an in-place restore succeeds.
func (s State) Partial() bool { return strings.HasPrefix(s.ID, "replacing ") }

// State returns the cluster's restore state.
func (j *Job) State(ctx context.Context) (s State, err error) {
	v, err := j.step(ctx, "STATE")
	m := replyMap(v)
	s.ID, _ = m["id"].(string)
	s.InPlace, _ = m["in-place"].(string)
	s.Doubtful, _ = m["doubtful"].(string)
	s.Advice, _ = m["advice"].(string)
	return s, err
}

// StateAfter is like State, but works even if ctx is done, for use after a failure.
func (j *Job) StateAfter(ctx context.Context) (State, error) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer stop()
	return j.State(ctx)
}
