package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client/admin"
	shell "phonond/redisproto/splitargs"
)

// outcome is how an operation ended: completed, rolled back or abandoned.
type outcome string

const (
	inProgress outcome = ""
	forward    outcome = "forward"
	back       outcome = "back"
	abandoned  outcome = "abandoned" // a canceled import: each key is either unchanged or imported
)

type result struct {
	steps        []string
	outcome      outcome
	alternatives int  // number of alternative commands that phononctl status first suggested
	repaired     bool // the operation was blocked until the fault was repaired
}

func runMatrixCase(t *testing.T, op operation, c matrixCase) (r result) {
	withMatrixHarness(t, op, func(s *matrixHarness) { r = s.runCase(c) })
	return r
}

// runCase runs an operation, injects the fault, and follows the advice of status while the fault is active. The
// case fails if
//   - a suggested command fails, or the operation is stuck and status suggests nothing;
//   - unrelated keys are unavailable while their groups have a quorum;
//   - the cluster ends up rejecting clients, or its keys match neither the state before nor after the operation;
//   - the cluster does not become healthy once the fault is repaired.
func (s *matrixHarness) runCase(c matrixCase) (r result) {
	s.op.prepare(s)
	r.steps = s.runUntil(c)
	if c.step == 0 {
		r.outcome = s.op.outcome(s, s.status())
		if r.outcome != forward {
			s.t.Fatalf("without a fault, the operation did not complete: %q", s.status().Warnings)
		}
		s.checkOpen(forward)
		return r
	}
	time.Sleep(3 * time.Second) // an operator does not react before the groups have elected leaders
	s.followAdvice(c.choice, &r)
	s.checkOpen(r.outcome)
	s.repair()
	s.awaitHealth()
	s.checkOpen(r.outcome)
	s.c.CheckDigests()
	return r
}

// quiet is how long the cluster must be idle before an operation counts as complete.
const quiet = 5 * time.Second

// runUntil runs the operation and injects the fault at step c.step. The number of steps varies with elections;
// if there are fewer, the fault follows the last one.
func (s *matrixHarness) runUntil(c matrixCase) (steps []string) {
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	s.mu.Lock()
	s.recording, s.changed, s.stopAt, s.stepAt = true, true, c.step, time.Now()
	if c.kill {
		s.kill = func() {
			s.c.Net.Crash(operatorHost)
			cancel()
		}
	}
	s.mu.Unlock()
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		s.op.run(ctx, s)
	}()
	select {
	case <-s.reached:
	case <-exited:
		s.awaitQuiet()
	}
	s.mu.Lock()
	s.recording, steps = false, s.steps
	s.mu.Unlock()
	if c.step > 0 {
		s.note("step %d, %s: %s; phononctl is killed: %t", len(steps), steps[len(steps)-1], c.fault.name, c.kill)
		s.inject(c.fault.kind, c.fault.victims(s)...)
	}
	close(s.injected)
	select {
	case <-exited:
	case <-time.After(30 * time.Second):
		if !hasQuorum(s.status()) {
			cancel() // simulate ctrl-C: without a quorum, a command may wait until its user gives up
		}
		<-exited
	}
	return steps
}

// awaitQuiet waits until the fault's step is reached, or the cluster takes no more steps.
func (s *matrixHarness) awaitQuiet() {
	for {
		s.mu.Lock()
		left := quiet - time.Since(s.stepAt)
		s.mu.Unlock()
		if left <= 0 {
			return
		}
		select {
		case <-s.reached:
			return
		case <-time.After(left):
		}
	}
}

// The simulated operator polls status every adviceEvery, at most adviceRounds times.
const (
	adviceEvery  = 2 * time.Second
	adviceRounds = 30
	idleRounds   = 4 // polls to wait for the operation to finish unaided
)

// followAdvice simulates an operator who runs the commands that status suggests, until the operation ends.
func (s *matrixHarness) followAdvice(choice int, r *result) {
	var status admin.Status
	var suggestions [][]string
	idle, wait := 0, 0
	for range adviceRounds {
		status = s.status()
		s.note("status:\n    %s", strings.Join(status.Warnings, "\n    "))
		if hasQuorum(status) {
			s.checkOthers()
			r.outcome = s.op.outcome(s, status)
			if r.outcome != inProgress {
				return
			}
		}
		suggestions = s.advice(status)
		if r.alternatives == 0 && len(suggestions) > 0 {
			r.alternatives = len(suggestions)
			if s.op.background {
				r.alternatives++ // waiting without running any suggested command also counts as an alternative
			}
			choice %= r.alternatives
			if choice == len(suggestions) {
				choice, wait = 0, idleRounds
			}
		}
		switch {
		case len(suggestions) > 0 && wait == 0:
			s.follow(suggestions[choice])
			choice, idle = 0, 0
		case idle >= idleRounds && s.mayWaitForRepair(status):
			if hasQuorum(status) {
				s.checkOpen(abandoned) // the blocked operation must not make any key unavailable
			}
			s.repair()
			r.repaired = true
		default:
			idle, wait = idle+1, max(wait-1, 0)
			time.Sleep(adviceEvery)
		}
	}
	s.t.Fatalf("the operation does not end; status advises %q", suggestions)
}

// follow runs a suggested command. It may fail only if it has become obsolete, so that status has stopped
// suggesting it.
func (s *matrixHarness) follow(command []string) {
	ok := s.try(s.t.Context(), command...)
	time.Sleep(1500 * time.Millisecond) // status may ask another node, which takes up to a second to learn of a change
	if !ok && slices.ContainsFunc(s.advice(s.status()), func(c []string) bool { return slices.Equal(c, command) }) {
		s.t.Fatalf("status advises \"phononctl %s\", which fails", strings.Join(command, " "))
	}
}

var (
	quotedCommand = regexp.MustCompile(`"phononctl ([^"]+)"`)
	showsOnly     = regexp.MustCompile(`^(status|members|groups|regions|place --list)$`)
)

// advice returns the mutating commands suggested in the warnings whose conditions hold. It runs the read-only
// ones to check that they work.
func (s *matrixHarness) advice(status admin.Status) (suggestions [][]string) {
	for _, warning := range status.Warnings {
		for _, match := range quotedCommand.FindAllStringSubmatchIndex(warning, -1) {
			text := warning[match[2]:match[3]]
			command := s.split(text)
			clause := warning[strings.LastIndex(warning[:match[0]], ";")+1 : match[0]]
			switch {
			case showsOnly.MatchString(text):
				s.must(command...)
			case s.conditionHolds(clause, command) && !slices.ContainsFunc(suggestions, func(c []string) bool {
				return slices.Equal(c, command)
			}):
				suggestions = append(suggestions, command)
			}
		}
	}
	return suggestions
}

func (s *matrixHarness) split(line string) (args []string) {
	split, ok := shell.Split([]byte(line))
	if !ok {
		s.t.Fatalf("unbalanced quotes in %s", line)
	}
	for _, word := range split {
		args = append(args, string(word))
	}
	return args
}

// conditionHolds reports whether the condition that a warning states before a command is true.
func (s *matrixHarness) conditionHolds(clause string, command []string) bool {
	switch {
	case strings.Contains(clause, "only if it will never come back"): // the suggested command is "node remove NODE"
		return s.faultOn(command[2]) == nodeDies
	case strings.Contains(clause, "only if permanently lost"): // the suggested command is "recover"
		return s.op.losesNodes
	}
	return !strings.HasPrefix(clause, " when ")
}

func hasQuorum(status admin.Status) bool {
	return !warns(status, "has no leader")
}

func warns(status admin.Status, pattern string) bool {
	return slices.ContainsFunc(status.Warnings, regexp.MustCompile(pattern).MatchString)
}

// mayWaitForRepair reports whether phononctl status may rightly tell the operator to repair the fault: a group
// has lost quorum, or the operation depends on what failed. One node's death must never cost a quorum.
func (s *matrixHarness) mayWaitForRepair(status admin.Status) bool {
	if !hasQuorum(status) {
		return warns(status, "has no leader: .*start ") && (s.op.losesNodes && s.anyFault(nodeDies) || s.anyFault(partition))
	}
	return s.anyFault(s.op.waitsFor...) && warns(status, s.op.waitsWith)
}

// awaitHealth waits until status shows no warning about any operation or fault.
func (s *matrixHarness) awaitHealth() {
	const trouble = `restore|key migration|phononctl (import|place|recover|upgrade)|is leaving|` +
		`^group \S+: |node \S+ is (down|unreachable)|were recovered`
	var status admin.Status
	for range 120 {
		status = s.status()
		if status.Healthy && !warns(status, trouble) {
			return
		}
		time.Sleep(time.Second)
	}
	s.t.Fatalf("the fault is repaired, but the cluster is not healthy: %q", status.Warnings)
}
