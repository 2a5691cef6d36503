package raftshim_test

import (
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group/grouptest"
)

// The link carries 1 MiB/s. With a fixed deadline, neither all missing entries nor the largest value alone
// would arrive in time.
func TestLaggingFollowerCatchesUpOverSlowLink(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "before", "1")
		r.AwaitConvergence()
		away := r.Follower().Node
		r.Crash(away)
		for range 16 {
			n.Must("SET", "k", strings.Repeat("v", 1<<20))
		}
		n.Must("SET", "k", strings.Repeat("v", 16<<20))
		r.Net.Delay(n.Node, away, time.Second/4) // a connection transfers 256 KiB in this time
		back := r.Open(away)
		r.AwaitConvergence()
		if back.Status().RestoreTook > 0 {
			t.Error("the follower was sent a snapshot")
		}
		if r.Leader() != n {
			t.Error("the leader has changed")
		}
	}, "n1", "n2", "n3")
}
