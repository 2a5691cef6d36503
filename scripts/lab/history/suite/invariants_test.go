package suite

import "testing"

func TestRaftSafetyReportsDivergedReplica(t *testing.T) {
	var v Violations
	s := NewRaftSafety(v.Add)
	s.Digest("g", "a", 7, "x")
	s.Digest("h", "a", 7, "y")
	s.Digest("g", "b", 7, "x")
	s.Digest("g", "c", 8, "z")
	if _, compared := s.Counts(); len(v.list) > 0 || compared != 1 {
		t.Errorf("equal replicas: got violations %q and %d comparisons, want none and 1", v.list, compared)
	}
	s.Digest("g", "c", 7, "other")
	if len(v.list) != 1 {
		t.Errorf("two digests at one index: got violations %q, want one", v.list)
	}
}
