package fsm

import (
	"fmt"
	"slices"
	"testing"
)

// withMembers returns a harness with a set "s" of 500 members. Every call applies the same log.
func withMembers(t *testing.T) *harness {
	r, args := newHarness(t), []string{"SADD", "s"}
	for i := range 500 {
		args = append(args, fmt.Sprint(i))
	}
	r.run(r.m.cfg.Table.Call(args...))
	return r
}

// Replicas with identical state, such as one before and after a restart, must not return the same random
// members.
func TestSRandMemberDiffersBetweenReplicas(t *testing.T) {
	a, b := withMembers(t), withMembers(t)
	call := a.m.cfg.Table.Call("SRANDMEMBER", "s", "-10")
	if got := show(a.m.Read(call)); got == show(b.m.Read(call)) {
		t.Errorf("both replicas returned the same random members %s", got)
	}
}

// The expected members are those that release 0.2.1 picks for this log.
func TestLoggedRandomChoicesMatchPreviousRelease(t *testing.T) {
	r := withMembers(t)
	read, pop := r.m.cfg.Table.Call("SRANDMEMBER", "s"), r.m.cfg.Table.Call("SPOP", "s")
	r.m.Read(read)
	r.m.Fork(r.clock, testWall).Try(pop)
	var got []string
	for _, v := range append(r.run(read, read, pop, pop), r.run(read)...) {
		got = append(got, v.Str)
	}
	if want := []string{"367", "367", "367", "290", "164"}; !slices.Equal(got, want) {
		t.Errorf("random members = %q, want %q", got, want)
	}
}
