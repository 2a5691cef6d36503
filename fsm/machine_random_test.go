package fsm

import (
	"fmt"
	"slices"
	"testing"

	"phonond/redisproto/feature"
)

// withMembers returns a harness with a set "s" of 500 members. Every call applies the same log.
func withMembers(t *testing.T, level int) *harness {
	r, args := harnessAtLevel(t, level), []string{"SADD", "s"}
	for i := range 500 {
		args = append(args, fmt.Sprint(i))
	}
	r.run(r.m.cfg.Table.Call(args...))
	return r
}

// Replicas with identical state, such as one before and after a restart, must not return the same random
// members.
func TestSRandMemberDiffersBetweenReplicas(t *testing.T) {
	a, b := withMembers(t, feature.Highest), withMembers(t, feature.Highest)
	call := a.m.cfg.Table.Call("SRANDMEMBER", "s", "-10")
	if got := show(a.m.Read(call)); got == show(b.m.Read(call)) {
		t.Errorf("both replicas returned the same random members %s", got)
	}
}

// The expected members are those that release 0.2.1 picks for this log.
func TestReplayMakesTheRandomChoicesOfItsRelease(t *testing.T) {
	r := withMembers(t, unlogged)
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
