package proposer

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/raftshim"
	"phonond/fsm"
	"phonond/redisproto/feature"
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

// A job must not be logged below its level, at which its fields have no meaning.
func TestEntryRaisesTheLevelThatItsCallsNeed(t *testing.T) {
	p := New(Config{State: new(applied.State), FeatureLevel: func() int { return feature.Merge }})
	for name, raises := range map[string]bool{"REF.DONE": false, "REF.RETRY": true} {
		e := &proposed{calls: []*Proposal{{Calls: fsm.Call(name, "resource", "1")}}}
		p.addLeaderCommands(e, p.levelToLog(0, nil, e.calls))
		if raised := bytes.Contains(e.calls[0].Request, []byte(fsm.SetLevel)); raised != raises {
			t.Errorf("an entry with %s raises the level: %t", name, raised)
		}
	}
}
