package group

import (
	"strings"
	"testing"
	"time"
)

// The link carries 1 MiB/s. With a fixed deadline, neither all missing entries nor the largest value alone
// would arrive in time.
func TestLaggingFollowerCatchesUpOverSlowLink(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n := r.leader()
		n.must("SET", "before", "1")
		r.awaitConvergence()
		away := r.follower().name
		r.crash(away)
		for range 16 {
			n.must("SET", "k", strings.Repeat("v", 1<<20))
		}
		n.must("SET", "k", strings.Repeat("v", 16<<20))
		r.net.Delay(n.name, away, time.Second/4) // a connection transfers 256 KiB in this time
		back := r.open(away)
		r.awaitConvergence()
		if back.Status().RestoreTook > 0 {
			t.Error("the follower was sent a snapshot")
		}
		if r.leader() != n {
			t.Error("the leader has changed")
		}
	}, "n1", "n2", "n3")
}
