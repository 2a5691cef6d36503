//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/google/pprof/profile"

	"phonond/scripts/harness/proctest"
)

// ceiling names the workload that measures the leader's CPU time per operation. Its serial part bounds a group's
// throughput on any number of cores.
const ceiling = "ceiling"

// stage is work of which a group does only one piece at a time.
type stage struct {
	name      string
	functions []string // ends of the names of the functions that do all of it
}

var stages = []stage{
	{"apply loop", []string{"raft.(*Raft).runFSM"}},
	{"proposer and scripts", []string{"proposer.(*Proposer).step", "scripts.(*Runner).work"}},
	{"Raft loop and log", []string{"raft.(*Raft).runLeader", "raftshim.(*asyncLog).write"}},
}

// compareCeilings prints the leader's CPU time per operation, split by a CPU profile. Each workload runs once, for
// as long as all rounds, with the most -clients.
func (s *servers) compareCeilings(ctx context.Context, o options) error {
	binary, err := os.ReadFile(o.program)
	if err != nil {
		return err
	}
	for _, st := range stages {
		for _, name := range st.functions {
			if !bytes.Contains(binary, []byte(name+"\x00")) { // after a rename, the stage would seem to cost nothing
				return fmt.Errorf("%s has no function %s: update the benchmark's stages", o.program, name)
			}
		}
	}
	clients, d := slices.Max(o.clients), time.Duration(o.rounds)*o.each
	fmt.Printf("| leader's CPU µs per operation, %d clients, TLS and all nodes | ops/s | all |", clients)
	for _, st := range stages {
		fmt.Printf(" %s |", st.name)
	}
	fmt.Printf(" the rest | samples | ops/s if these stages share a core | if each has one |\n|---%s|\n",
		strings.Repeat("|--:", len(stages)+6))
	for _, work := range []string{"incr", "pair", "script"} {
		for _, t := range s.clusters {
			r, p, err := t.profileLeader(ctx, workloads[work], clients, d)
			if err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			counts, samples := samplesByStage(p)
			all, serial := r.cpu.Seconds()*1e6, 0
			micros := func(n int) float64 { return all * float64(n) / float64(samples) }
			fmt.Printf("| %s, %s | %.0f | %.1f |", t.name, work, r.perSecond, all)
			for _, n := range counts {
				serial += n
				fmt.Printf(" %.2f |", micros(n))
			}
			fmt.Printf(" %.1f | %d | %.0f | %.0f |\n", micros(samples-serial), samples, 1e6/micros(serial), 1e6/micros(slices.Max(counts)))
		}
	}
	fmt.Println()
	return nil
}

// profileLeader runs a workload through all nodes. The result has the CPU time of the leader alone.
func (t *testCluster) profileLeader(ctx context.Context, w work, clients int, d time.Duration) (r result, p *profile.Profile, err error) {
	var data []byte
	if err := proctest.Parallel(2, func(i int) (err error) {
		if i == 0 {
			r, err = drive(ctx, t.everyNode(), []int{t.leader.Pid()}, w, clients, d)
		} else {
			data, err = t.cpuProfile(ctx, t.leader, d)
		}
		return err
	}); err != nil {
		return r, nil, err
	}
	p, err = profile.ParseData(data)
	return r, p, err
}

// samplesByStage counts the samples in each of the stages, and in the whole profile.
func samplesByStage(p *profile.Profile) (counts []int, all int) {
	counts = make([]int, len(stages))
	for _, sample := range p.Sample {
		n := int(sample.Value[0])
		all += n
		if i := slices.IndexFunc(stages, func(st stage) bool { return st.includes(sample) }); i >= 0 {
			counts[i] += n
		}
	}
	return counts, all
}

func (st stage) includes(sample *profile.Sample) bool {
	for _, frame := range sample.Location {
		for _, line := range frame.Line {
			if slices.ContainsFunc(st.functions, func(end string) bool { return strings.HasSuffix(line.Function.Name, end) }) {
				return true
			}
		}
	}
	return false
}
