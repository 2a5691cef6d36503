package externalredis

import "testing"

func TestEqualIgnoresOrderOnlyForUnorderedTypes(t *testing.T) {
	for _, c := range []struct {
		kind string
		a, b []string
		want bool
	}{
		{"string", []string{"a"}, []string{"a"}, true},
		{"list", []string{"a", "b"}, []string{"b", "a"}, false},
		{"set", []string{"a", "b"}, []string{"b", "a"}, true},
		{"set", []string{"a", "b"}, []string{"a"}, false},
		{"set", []string{"a"}, []string{"a", "b"}, false},
		{"hash", []string{"a", "1", "b", "2"}, []string{"b", "2", "a", "1"}, true},
		{"hash", []string{"a", "1", "b", "2"}, []string{"a", "2", "b", "1"}, false},
		{"zset", []string{"a", "1"}, []string{"b", "1"}, false},
		{"zset", []string{"a", "0.10000000000000001", "b", "-0", "c", "inf"}, []string{"c", "+Inf", "b", "0", "a", "0.1"}, true},
		{"zset", []string{"a", "0.10000000000000002"}, []string{"a", "0.1"}, false},
		{"zset", []string{"a", "x"}, []string{"a", "0"}, false},
		{"zset", []string{"1.0", "1"}, []string{"1", "1"}, false},
		{"hash", []string{"a", "1.0"}, []string{"a", "1"}, false},
		{"set", nil, nil, true},
	} {
		if got := Equal(c.kind, c.a, c.b); got != c.want {
			t.Errorf("Equal(%s, %q, %q) = %v, want the opposite", c.kind, c.a, c.b, got)
		}
	}
}

func TestTidyScoresNormalizesFormat(t *testing.T) {
	elems := []string{"1.0", "1.0", "a", "-0", "b", "1e+2", "c", "inf"}
	TidyScores(elems)
	if !Equal("list", elems, []string{"1.0", "1", "a", "0", "b", "100", "c", "+Inf"}) {
		t.Errorf("TidyScores left scores unnormalized: %q", elems)
	}
}
