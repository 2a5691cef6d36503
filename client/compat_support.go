package client

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// legacySupport is what a client has learned about the commands that old nodes lack. Each has its own state, because
// ACL rules can forbid commands separately.
type legacySupport struct {
	// Up to 0.2.1: nodes lack REF.MERGE.
	hasMerge atomic.Bool
	// Up to 0.3.0: nodes lack REF.MERGE's MAXAGE, NOCLAIM and SPLIT, and REF.CLAIM, REF.FAIL and REF.RECORDS.
	mergeOptions, claim, fail, records feature
	// Up to 0.4.0: nodes lack REF.MERGE's COALESCE and digest "*".
	coalesce feature
}

// featureRetry is how long the client uses its fallback before it tries a refused command again.
const featureRetry = 5 * time.Second

// feature tracks whether the client may use a command that older nodes lack, and that users created for older
// releases may not run.
type feature struct {
	confirmed atomic.Bool
	refused   atomic.Pointer[time.Time]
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
	// NOPERM may also concern a key, which says nothing about the command.
	forbidden := redis.HasErrorPrefix(err, "NOPERM") && strings.Contains(err.Error(), "to run")
	if !forbidden && !wire.LegacyLacksOption(err) {
		return false
	}
	now := time.Now()
	f.confirmed.Store(false)
	f.refused.Store(&now)
	return true
}
