package vm

import (
	"strings"
	"testing"
)

// Equivalent spellings share a normal form; scripts that only look similar do not.
func TestEquivalentScriptsHaveEqualNormalForms(t *testing.T) {
	const release = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`
	for _, same := range [][]string{
		{
			release,
			"-- releases\nif redis.call('GET', KEYS[1]) == ARGV[1]\nthen\n\treturn redis.call('DEL', KEYS[1]); --[[ it was mine ]]\nend\nreturn 0",
			`local key, mine = KEYS[1], ARGV[1] local v = redis.call([[get]], key) if not v or v ~= mine then return 0 end redis.call("del", key) return 1`,
			`local call = redis.call if ARGV[1] ~= call("get", KEYS[1]) then return 0 else call("del", KEYS[1]) return 1 end`,
			`return redis.call("get", KEYS[1]) == ARGV[1] and redis.call("del", KEYS[1]) or 0`,
			`local n = 0 if (redis.pcall("get", KEYS[1])) == ARGV[1] then n = redis.pcall("del", KEYS[1]) end return n`,
			`local v = redis.call("get", KEYS[1]) if v then if v == ARGV[1] then do return redis.call("del", KEYS[1]) end end end return 0`,
		},
		{
			`local v = redis.call("get", KEYS[1]) if v == ARGV[1] then return redis.call("del", KEYS[1]) elseif v == false then return -1 else return 0 end`,
			`local v = redis.call("get", KEYS[1]) if not v then return -1 end if v ~= ARGV[1] then return 0 end return redis.call("del", KEYS[1])`,
		},
		{
			`return redis.call("set", KEYS[1], ARGV[1], "NX", "PX", ARGV[2])`,
			`return redis.call("SET", KEYS[1], ARGV[1], "px", ARGV[2], "nx")`,
		},
		{`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) end`},
		{`if redis.call("get", KEYS[1]) == ARGV[2] then return redis.call("del", KEYS[1]) else return 0 end`},
		{`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[2]) else return 0 end`},
		{`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("unlink", KEYS[1]) else return 0 end`},
		{`if redis.call("get", KEYS[1]) ~= ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`},
		{`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return "0" end`},
		{`if redis.call("get", KEYS[1]) == ARGV[1] then redis.call("del", KEYS[1]) return redis.call("del", KEYS[1]) else return 0 end`},
		{`if redis.call("get", KEYS[1]) then return redis.call("del", KEYS[1]) else return 0 end`},
		{`local v = redis.call("get", KEYS[1]) if v == nil or v == ARGV[1] then return redis.call("del", KEYS[1]) end return 1`},
	} {
		first := NormalForm(same[0])
		if first == "" {
			t.Errorf("%s has no normal form", same[0])
		}
		for _, text := range same[1:] {
			if got := NormalForm(text); got != first {
				t.Errorf("normal form of %s\n got %s\nwant %s", text, got, first)
			}
		}
		if same[0] != release && first == NormalForm(release) {
			t.Errorf("%s has the normal form of the release script", same[0])
		}
	}
	for _, text := range []string{
		`if`, `return #KEYS`, `return KEYS`, `KEYS[1] = "x" return 1`, `return nosuch`, `while true do end`,
		`return {1}`, `return redis.call("get", KEYS[1] .. "x")`,
		`local function get() return 1 end return get()`, `return redis.call(ARGV[1], KEYS[1])`,
		`return redis.call("get", unpack(KEYS))`, `return KEYS[ARGV[1]]`, `return -ARGV[1]`,
	} {
		if form := NormalForm(text); form != "" {
			t.Errorf("%s has the normal form %s, want none", text, form)
		}
	}
}

// The analysis must give up on short scripts whose values or paths double with every statement.
func TestScriptNormalizationGivesUpOnExponentialGrowth(t *testing.T) {
	for name, text := range map[string]string{
		"a sum":     "local a = ARGV[1] " + strings.Repeat("a = a + a ", 22) + "return a",
		"arguments": "local a = '" + strings.Repeat("x", 1000) + "' redis.call('get', KEYS[1]" + strings.Repeat(", a", 500) + ")",
		"ways to its end": "local a = 1 " + strings.Repeat("if ARGV[1] then a = 2 end ", 3) +
			"if ARGV[2] then a = 3 end if ARGV[3] then a = 4 end " +
			"if ARGV[4] then a = 5 end if ARGV[5] then a = 6 end " +
			strings.Repeat("a = a ", 600) + "return a",
	} {
		if form := NormalForm(text); form != "" {
			t.Errorf("%s: normal form has %d bytes, want none", name, len(form))
		}
	}
}
