//go:build !linux

package client

import (
	"sync"
	"time"
)

// minSuspension is the smallest jump between the clocks that counts as a suspension.
const minSuspension = 100 * time.Millisecond

var sleeps struct {
	sync.Mutex
	began        time.Time
	ahead, total time.Duration
}

// asleep returns the total time the machine has been suspended since the first call, measured as the wall
// clock's gain on the monotonic clock. Stepping the wall clock forward counts too, so locks may be given up
// early but never late.
func asleep() time.Duration {
	sleeps.Lock()
	defer sleeps.Unlock()
	now := time.Now()
	if sleeps.began.IsZero() {
		sleeps.began = now
	}
	// Round(0) strips the monotonic reading, so the first difference is in wall time, and the second is monotonic.
	ahead := now.Round(0).Sub(sleeps.began.Round(0)) - now.Sub(sleeps.began)
	if ahead-sleeps.ahead > minSuspension {
		sleeps.total += ahead - sleeps.ahead
	}
	sleeps.ahead = ahead
	return sleeps.total
}
