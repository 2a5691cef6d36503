package proposer

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/raftshim"
)

// future is a [raft.ApplyFuture] that has completed.
type future struct {
	raft.IndexFuture
	err      error
	response any
}

func (f future) Error() error  { return f.err }
func (f future) Response() any { return f.response }

func TestOutcomeIsUncertainUnlessEntryIsKnownToBeVoid(t *testing.T) {
	for name, tt := range map[string]struct {
		f    future
		want error
	}{
		"applied":         {future{response: applied.Result{}}, nil},
		"of an old term":  {future{response: applied.Result{Void: true}}, groupapi.ErrNotLeader},
		"never appended":  {future{err: raft.ErrNotLeader}, groupapi.ErrNotLeader},
		"full disk":       {future{err: fmt.Errorf("store: %w", raftshim.ErrDiskFull)}, groupapi.ErrNotLeader},
		"leadership lost": {future{err: raft.ErrLeadershipLost}, groupapi.ErrUncertain},
		"replica failed":  {future{response: groupapi.ErrStopped}, groupapi.ErrUncertain},
	} {
		if got := outcome(tt.f); got != tt.want {
			t.Errorf("%s: outcome = %v, want %v", name, got, tt.want)
		}
	}
}
