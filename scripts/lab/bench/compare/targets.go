//go:build linux

package main

import (
	"fmt"
	"strings"
)

// allTargets stands for the targetWorkloads in -work.
const allTargets = "targets"

// The workloads that measure a performance target.
const (
	pipelined = "pipeline"
	forwarded = "follower"
	toEtcd    = "etcd"
	shapes    = "shapes"
	peak      = "peak"
	moving    = "move"
	idling    = "idle"
	raftLimit = "limit"
)

var targetWorkloads = []string{pipelined, forwarded, toEtcd, shapes, peak, moving, idling, raftLimit}

// target is a line of the table of targets.
type target struct {
	title      string
	must, goal float64            // goal is 0 if there is none. If it is below must, less is better.
	measured   map[string]float64 // by the name of the build
}

// target adds a line to the table, and returns the map for its results.
func (r *report) target(title string, must, goal float64) map[string]float64 {
	t := &target{title, must, goal, map[string]float64{}}
	r.targets = append(r.targets, t)
	return t.measured
}

// verdict returns the highest mark that a result meets.
func (t *target) verdict(result float64) string {
	meets := func(mark float64) bool { return result >= mark }
	if t.goal != 0 && t.goal < t.must {
		meets = func(mark float64) bool { return result <= mark }
	}
	switch {
	case t.goal != 0 && meets(t.goal):
		return "goal"
	case meets(t.must):
		return "must"
	}
	return "neither"
}

// targetTable formats the targets with a column for each build, and judges the first build.
func targetTable(builds []build, targets []*target) string {
	if len(targets) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("| target |")
	for _, build := range builds {
		fmt.Fprintf(&b, " %s |", build.name)
	}
	fmt.Fprintf(&b, " must | goal | meets |\n|---%s|---|\n", strings.Repeat("|--:", len(builds)+2))
	for _, t := range targets {
		fmt.Fprintf(&b, "| %s |", t.title)
		for _, build := range builds {
			if result, ok := t.measured[build.name]; ok {
				fmt.Fprintf(&b, " %.2f", result)
			}
			b.WriteString(" |")
		}
		if fmt.Fprintf(&b, " %g |", t.must); t.goal != 0 {
			fmt.Fprintf(&b, " %g", t.goal)
		}
		b.WriteString(" |")
		if result, ok := t.measured[builds[0].name]; ok {
			b.WriteString(" " + t.verdict(result))
		}
		b.WriteString(" |\n")
	}
	return b.String()
}
