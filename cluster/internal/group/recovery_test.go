package group

import (
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group/raftshim"
)

// A replica that has not applied its log still reports the time of its last entry, even one that raft reads as
// a stub.
func TestLogEndReportsTimeOfUnappliedLastEntry(t *testing.T) {
	for _, size := range []int{100, 2 * raftshim.StubThreshold} {
		runGroup(t, func(r *harness) {
			r.openAll()
			time.Sleep(time.Minute)
			began := time.Now()
			r.leader().must("SET", "k", strings.Repeat("x", size))
			r.awaitConvergence()
			ended := time.Now()
			for _, s := range r.servers {
				r.crash(string(s.ID))
			}
			time.Sleep(time.Hour)
			if _, wall, err := r.open("b").LogEnd(); err != nil || wall < began.UnixMilli() || wall > ended.UnixMilli() {
				t.Errorf("value of %d bytes: LogEnd = %v, %v; want the time of the write", size, time.UnixMilli(wall), err)
			}
		}, "a", "b", "c")
	}
}
