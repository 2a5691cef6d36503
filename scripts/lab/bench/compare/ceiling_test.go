//go:build linux

package main

import (
	"slices"
	"testing"

	"github.com/google/pprof/profile"
)

func TestSamplesCountForTheStageAnywhereInTheirStack(t *testing.T) {
	sample := func(n int64, stack ...string) *profile.Sample {
		s := &profile.Sample{Value: []int64{n, n * 1e7}}
		for _, name := range stack {
			s.Location = append(s.Location, &profile.Location{Line: []profile.Line{{Function: &profile.Function{Name: name}}}})
		}
		return s
	}
	counts, all := samplesByStage(&profile.Profile{Sample: []*profile.Sample{
		sample(1, "runtime.mallocgc", "github.com/hashicorp/raft.(*Raft).runFSM", "sync.(*WaitGroup).Go.func1"),
		sample(2, "phonond/cluster/internal/group/scripts.(*Runner).work", "phonond/cluster/internal/group/proposer.(*Proposer).step"),
		sample(4, "phonond/cluster/internal/group/proposer.(*Proposer).stepLater"),
	}})
	if !slices.Equal(counts, []int{1, 2, 0}) || all != 7 {
		t.Errorf("%v of %d", counts, all)
	}
}
