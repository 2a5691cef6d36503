package history

import (
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// The fake server breaks each guarantee in turn.
func TestStaleReadWorkloadDetectsBrokenGuarantees(t *testing.T) {
	const bound = 3 * time.Second
	for name, tt := range map[string]struct {
		reply func(value string, reads int) string // returns what the fake server replies instead of the stored value
		own   bool
		want  string // a substring of the violation, or "" for none
	}{
		"correct":            {reply: func(v string, _ int) string { return v }},
		"correct, own write": {reply: func(v string, _ int) string { return v }, own: true},
		"non-monotonic":      {reply: func(v string, reads int) string { return map[bool]string{true: "1", false: v}[reads == 5] }, want: "after value"},
		"too old":            {reply: func(string, int) string { return "1" }, want: "after the write of value"},
		"misses own write":   {reply: func(string, int) string { return "0" }, own: true, want: "has written"},
	} {
		now, reads, values := time.Duration(0), 0, map[string]string{}
		do := func(args ...string) (resp.Value, error) {
			now += time.Second / 2
			switch args[0] {
			case "SET":
				values[args[1]] = args[2]
			case "GET":
				reads++
				return resp.Str(tt.reply(values[args[1]], reads)), nil
			}
			return resp.OK, nil
		}
		n := NewStaleReadWorkload("near", func() time.Duration { return now }, bound)
		r := n.Reader("client")
		for range 20 {
			if err := n.Write("a", do); err != nil {
				t.Fatal(err)
			}
			if err := r.Step("a", tt.own, do); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(n.Violations(), "\n"); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: got violations %q, want %q", name, got, tt.want)
		}
	}
}

// A reader's private key must not collide with a shared key, even if its name equals that key's index.
func TestStaleReaderKeyDoesNotCollideWithSharedKeys(t *testing.T) {
	values := map[string]string{}
	do := func(args ...string) (resp.Value, error) {
		if args[0] == "SET" {
			values[args[1]] = args[2]
			return resp.OK, nil
		}
		return resp.Str(values[args[len(args)-1]]), nil
	}
	n := NewStaleReadWorkload("near", func() time.Duration { return 0 }, time.Second)
	r := n.Reader("0")
	for range 3 {
		if err := n.Write("a", do); err != nil {
			t.Fatal(err)
		}
	}
	for _, own := range []bool{false, true, false} {
		if err := r.Step("a", own, do); err != nil {
			t.Fatal(err)
		}
	}
	if wrong := n.Violations(); len(wrong) > 0 {
		t.Error(wrong)
	}
}
