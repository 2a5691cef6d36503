package group_test

import (
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/raftshim"
)

// A replica that has not applied its log still reports the time of its last entry, even one that raft reads as
// a stub.
func TestLogEndReportsTimeOfUnappliedLastEntry(t *testing.T) {
	for _, size := range []int{100, 2 * raftshim.StubThreshold} {
		grouptest.Run(t, func(r *grouptest.Harness) {
			r.OpenAll()
			time.Sleep(time.Minute)
			began := time.Now()
			r.Leader().Must("SET", "k", strings.Repeat("x", size))
			r.AwaitConvergence()
			ended := time.Now()
			for _, s := range r.Servers {
				r.Crash(string(s.ID))
			}
			time.Sleep(time.Hour)
			if _, wall, err := r.Open("b").LogEnd(); err != nil || wall < began.UnixMilli() || wall > ended.UnixMilli() {
				t.Errorf("value of %d bytes: LogEnd = %v, %v; want the time of the write", size, time.UnixMilli(wall), err)
			}
		}, "a", "b", "c")
	}
}
