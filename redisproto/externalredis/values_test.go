package externalredis

import "testing"

func TestEqualIgnoresOrderOnlyForUnorderedTypes(t *testing.T) {
	for _, c := range []struct {
		kind string
		a, b []string
		want bool
	}{
		{kind: "string", a: []string{"a"}, b: []string{"a"}, want: true},
		{kind: "list", a: []string{"a", "b"}, b: []string{"b", "a"}, want: false},
		{kind: "set", a: []string{"a", "b"}, b: []string{"b", "a"}, want: true},
		{kind: "set", a: []string{"a", "b"}, b: []string{"a"}, want: false},
		{kind: "set", a: []string{"a"}, b: []string{"a", "b"}, want: false},
		{kind: "hash", a: []string{"a", "1", "b", "2"}, b: []string{"b", "2", "a", "1"}, want: true},
		{kind: "hash", a: []string{"a", "1", "b", "2"}, b: []string{"a", "2", "b", "1"}, want: false},
		{kind: "zset", a: []string{"a", "1"}, b: []string{"b", "1"}, want: false},
		{
			kind: "zset",
			a:    []string{"a", "0.10000000000000001", "b", "-0", "c", "inf"},
			b:    []string{"c", "+Inf", "b", "0", "a", "0.1"},
			want: true,
		},
		{kind: "zset", a: []string{"a", "0.10000000000000002"}, b: []string{"a", "0.1"}, want: false},
		{kind: "zset", a: []string{"a", "x"}, b: []string{"a", "0"}, want: false},
		{kind: "zset", a: []string{"1.0", "1"}, b: []string{"1", "1"}, want: false},
		{kind: "hash", a: []string{"a", "1.0"}, b: []string{"a", "1"}, want: false},
		{kind: "set", want: true},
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
