package client

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// featureRetry is how long the client uses its fallback before it tries a refused command again.
const featureRetry = 5 * time.Second

// feature tracks whether the client may use a command that older nodes lack, and that users created for older
// releases may not run.
type feature struct {
	confirmed atomic.Bool
	refused   atomic.Pointer[time.Time]
}

// jobFeatures tracks the commands of feature level 6: the options of REF.MERGE, REF.CLAIM, REF.FAIL and REF.RECORDS.
// Each has its own state, because ACL rules can forbid commands separately.
type jobFeatures struct {
	mergeOptions, claim, fail, records feature
	coalesce                           feature // REF.MERGE's COALESCE and digest "*", of level 7
}

// usable reports whether the command is worth trying.
func (f *feature) usable() bool { return !f.refusedWithin(featureRetry) }

func (f *feature) refusedWithin(d time.Duration) bool {
	at := f.refused.Load()
	return at != nil && time.Since(*at) < d
}

// lacksOption is like refusedBy for an option of a command. ACL rules cannot forbid an option alone.
func (f *feature) lacksOption(err error) bool {
	return !redis.HasErrorPrefix(err, "NOPERM") && f.refusedBy(err)
}

// refusedBy reports whether err means that the command is unavailable, and remembers that.
func (f *feature) refusedBy(err error) bool {
	if err == nil {
		return false
	}
	// NOPERM may also concern a key, which says nothing about the command. An older release answers an unknown option
	// with a syntax error.
	forbidden := redis.HasErrorPrefix(err, "NOPERM") && strings.Contains(err.Error(), "to run")
	if !forbidden && !wire.NeedsUpgrade(err) && !redis.HasErrorPrefix(err, "syntax error") {
		return false
	}
	now := time.Now()
	f.confirmed.Store(false)
	f.refused.Store(&now)
	return true
}

// coalesceRetry is the featureRetry of COALESCE, whose refusal costs a whole pipeline.
const coalesceRetry = time.Minute

// supportsMergeOptions reports whether REF.MERGE takes MAXAGE, NOCLAIM and SPLIT.
func (c *Client) supportsMergeOptions(ctx context.Context, resource string) (bool, error) {
	f := &c.jobs.mergeOptions
	if confirmed := f.confirmed.Load(); confirmed || !f.usable() {
		return confirmed, nil
	}
	// REF.INSPECT serves as the probe, because it has the same feature level as the options, and changes nothing.
	_, err := c.doCancelable(ctx, "REF.INSPECT", resource, "COUNT", 0)
	if isUnavailable(err) {
		return false, withOutcome(ErrNotApplied, err)
	}
	if f.refusedBy(err) {
		return false, nil
	}
	f.confirmed.Store(err == nil) // any other error concerns this resource, and its merge will report it
	return true, nil
}
