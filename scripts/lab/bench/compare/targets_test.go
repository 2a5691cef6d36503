//go:build linux

package main

import (
	"slices"
	"testing"
	"time"

	"github.com/google/pprof/profile"
)

func TestTargetTableJudgesFirstBuildInEitherDirection(t *testing.T) {
	var r report
	cost := r.target("cost", 1.4, 1.15)
	cost["new"], cost["old"] = 1.3, 2.4
	r.target("small cost", 1.4, 1.15)["new"] = 1.15
	r.target("rate", 5, 20)["new"] = 4
	r.target("share", 0.9, 0)["new"] = 0.95
	r.target("unmeasured", 0.5, 0.25)
	const want = `| target | new | old | must | goal | meets |
|---|--:|--:|--:|--:|---|
| cost | 1.30 | 2.40 | 1.4 | 1.15 | must |
| small cost | 1.15 | | 1.4 | 1.15 | goal |
| rate | 4.00 | | 5 | 20 | neither |
| share | 0.95 | | 0.9 | | must |
| unmeasured | | | 0.5 | 0.25 | |
`
	if got := targetTable([]build{{name: "new"}, {name: "old"}}, r.targets); got != want {
		t.Errorf("%s", got)
	}
}

func TestTargetsExpandToWorkloadsWithShortRounds(t *testing.T) {
	o, err := parse([]string{"-work", "tls-incr,targets"})
	if err != nil || o.each != time.Second || !slices.Equal(o.workloads, append([]string{"tls-incr"}, targetWorkloads...)) {
		t.Errorf("%v, %v, %v", o.workloads, o.each, err)
	}
	if o, err := parse([]string{"-work", "targets", "-time", "3s"}); err != nil || o.each != 3*time.Second {
		t.Errorf("-time 3s: %v, %v", o.each, err)
	}
	if _, err := parse([]string{"-work", "tls-kill"}); err == nil {
		t.Error("tls-kill is accepted, but has no such setup")
	}
}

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
