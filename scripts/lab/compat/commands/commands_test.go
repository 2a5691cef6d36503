package commands

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

// Any difference between two redis-servers is a false positive of the comparison.
func TestRedisComparedWithItselfHasNoDifferences(t *testing.T) {
	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			if err := Run(t.Context(), []string{"-self", "-n", "800", "-only", k.name, "-seed", "7"}); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestReplyComparisonRules(t *testing.T) {
	set := func(list ...string) resp.Value { v := resp.Strs(list...); v.Kind = resp.Set; return v }
	for _, c := range []struct {
		name      string
		rule      *rule
		want, got resp.Value
		equal     bool
	}{
		{name: "equal", want: resp.Strs("a", "b"), got: resp.Strs("a", "b"), equal: true},
		{name: "order", want: resp.Strs("a", "b"), got: resp.Strs("b", "a")},
		{
			name:  "any order",
			rule:  &rule{unordered: 1},
			want:  resp.Strs("a", "b"),
			got:   resp.Strs("b", "a"),
			equal: true,
		},
		{name: "twice", rule: &rule{unordered: 1}, want: resp.Strs("a", "b"), got: resp.Strs("b", "b")},
		{
			name:  "pairs",
			rule:  &rule{unordered: 2},
			want:  resp.Strs("a", "1", "b", "2"),
			got:   resp.Strs("b", "2", "a", "1"),
			equal: true,
		},
		{
			name: "mixed pairs",
			rule: &rule{unordered: 2},
			want: resp.Strs("a", "1", "b", "2"),
			got:  resp.Strs("b", "1", "a", "2"),
		},
		{name: "set versus array", rule: &rule{unordered: 1}, want: resp.Strs("a"), got: set("a")},
		{name: "nil arrays", want: resp.Null, got: resp.NullArray},
		{name: "status", want: resp.Status("OK"), got: resp.Str("OK")},
		{name: "number", want: resp.Int(1), got: resp.Str("1")},
		{name: "error text", want: resp.Err("ERR a b"), got: resp.Err("ERR a c")},
		{name: "error in any order", rule: &rule{unordered: 1}, want: resp.Err("ERR a"), got: resp.Err("ERR b")},
		{name: "near", rule: &rule{within: 3}, want: resp.Int(100), got: resp.Int(98), equal: true},
		{name: "not near", rule: &rule{within: 3}, want: resp.Int(100), got: resp.Int(96)},
		{name: "none is not near", rule: &rule{within: 3}, want: resp.Int(-2), got: resp.Int(-1)},
		{
			name:  "as many",
			rule:  &rule{counted: true},
			want:  resp.Strs("a", "b"),
			got:   resp.Strs("c", "d"),
			equal: true,
		},
		{name: "not as many", rule: &rule{counted: true}, want: resp.Strs("a", "b"), got: resp.Strs("c")},
		{
			name: "cursor",
			rule: &rule{scan: 1},
			want: resp.List(resp.Str("0"), resp.Strs("a", "b")),
			got:  resp.List(resp.Str("5"), resp.Strs("a", "b")),
		},
		{
			name:  "scan",
			rule:  &rule{scan: 1},
			want:  resp.List(resp.Str("0"), resp.Strs("a", "b")),
			got:   resp.List(resp.Str("0"), resp.Strs("b", "a")),
			equal: true,
		},
		{
			name:  "patterns",
			rule:  &rule{messages: true},
			want:  resp.List(resp.Strs("pmessage", "a*", "ab", "m"), resp.Strs("pmessage", "*", "ab", "m")),
			got:   resp.List(resp.Strs("pmessage", "*", "ab", "m"), resp.Strs("pmessage", "a*", "ab", "m")),
			equal: true,
		},
		{
			name: "messages",
			rule: &rule{messages: true},
			want: resp.List(resp.Strs("message", "a", "1"), resp.Strs("message", "a", "2")),
			got:  resp.List(resp.Strs("message", "a", "2"), resp.Strs("message", "a", "1")),
		},
	} {
		if equal(c.rule, c.want, c.got) != c.equal {
			t.Errorf("%s: want equal to return %v", c.name, c.equal)
		}
	}
}

// Each element of an EXEC reply is compared in the same way as the reply to its command outside a transaction.
func TestExecRepliesAreComparedPerQueuedCommand(t *testing.T) {
	steps := []step{
		{args: []string{"MULTI"}},
		{args: []string{"KEYS", "*"}},
		{args: []string{"LRANGE", "l", "0", "-1"}},
		{args: []string{"EXEC"}},
	}
	outs := func(exec ...resp.Value) []outcome {
		return []outcome{{v: resp.OK}, {v: resp.Status("QUEUED")}, {v: resp.Status("QUEUED")}, {v: resp.List(exec...)}}
	}
	var names []string
	ordered := outs(resp.Strs("a", "b"), resp.Strs("a", "b"))
	reversed := outs(resp.Strs("b", "a"), resp.Strs("b", "a"))
	compareOutcomes(steps, ordered, reversed, func(d difference) bool {
		names = append(names, d.name)
		return true
	})
	if !slices.Equal(names, []string{"lrange"}) {
		t.Errorf("differences in %v, want only lrange", names)
	}
}

func TestGeneratorExpandsTemplatesDeterministically(t *testing.T) {
	d := newGenerator(1)
	d.plain = true
	for range 200 {
		args := d.expand(nil, parse("ZADD zkey < NX , GT|LT > ( CH ) #Lkey"))
		if args[0] != "ZADD" || !strings.HasPrefix(args[1], "{t}") {
			t.Fatalf("%q", args)
		}
		keys := 0
		for _, a := range args[2:] {
			if strings.HasPrefix(a, "{t}L") {
				keys++
			}
		}
		if !slices.Contains(args, []string{"0", "1", "2", "3"}[keys]) {
			t.Fatalf("%q: the count is not %d", args, keys)
		}
	}
	if got := (session{}); generateSession(options{seed: 3}, 5).kind == got.kind {
		t.Error("the generated session has no kind")
	}
	a, b := generateSession(options{seed: 3}, 5), generateSession(options{seed: 3}, 5)
	if !slices.EqualFunc(a.steps, b.steps, func(a, b step) bool { return a.op == b.op && slices.Equal(a.args, b.args) }) {
		t.Error("the same seed generated different sessions")
	}
}

// A generated blocking command must time out, because there may be no write that wakes it.
func TestGeneratedBlockingCommandsHaveShortTimeouts(t *testing.T) {
	d := newGenerator(0)
	for seed := range uint64(2000) {
		d.Rand = rand.New(rand.NewPCG(seed, 1))
		args := pick(d, waiting).args
		if at := timeoutAt(args); at > 0 && at < len(args) && (args[at] == "0" || args[at] == "1000000") {
			t.Fatalf("%q", args)
		}
	}
}

func TestSplitLineFollowsRedisCLIQuoting(t *testing.T) {
	for line, want := range map[string][]string{
		`SET k v`:            {"SET", "k", "v"},
		`SET  k ""`:          {"SET", "k", ""},
		`SET k "a b\n\x00"`:  {"SET", "k", "a b\n\x00"},
		`SET k 'a "b\' c'`:   {"SET", "k", `a "b' c`},
		`SET k "a\"b" "\\x"`: {"SET", "k", `a"b`, `\x`},
	} {
		got, err := splitLine(line)
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %q, %v", line, got, err)
		}
	}
	if _, err := splitLine(`SET "a`); err == nil {
		t.Error("splitLine accepted an unterminated quote")
	}
}

// This test runs a small sample of "make compat".
func TestPhonondRepliesMatchRedis(t *testing.T) {
	for _, only := range []string{"data", "untagged", "crossslot", "commands"} {
		t.Run(only, func(t *testing.T) {
			if err := Run(t.Context(), []string{"-n", "3000", "-only", only, "-seed", "7"}); err != nil {
				t.Error(err)
			}
		})
	}
}
