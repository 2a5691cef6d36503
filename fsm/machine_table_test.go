package fsm

import (
	"fmt"
	"strings"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

func TestTableLookupIgnoresCaseAndFindsSubcommands(t *testing.T) {
	table := DataCommands()
	for _, c := range []struct {
		args string
		want string
	}{
		{"get k", "get"},
		{"GeT", "get"},
		{"script load x", "script|load"},
		{"SCRIPT Flush", "script|flush"},
		{"script", ""},
		{"script nosuch", ""},
		{"script|load x", "script|load"},
		{"nosuch", ""},
		{strings.Repeat("x", 1000), ""},
		{"script " + strings.Repeat("x", 1000), ""},
		{"", ""},
	} {
		got := ""
		if cmd := table.Lookup(callOf(0, strings.Fields(c.args)...).Args); cmd != nil {
			got = cmd.Name
		}
		if got != c.want {
			t.Errorf("%.40q: got %q, want %q", c.args, got, c.want)
		}
	}
	args := callOf(0, "Script", "Load").Args
	if n := testing.AllocsPerRun(100, func() { table.Lookup(args) }); n != 0 {
		t.Errorf("Lookup allocates %v times, want 0", n)
	}
}

func TestCommandTableListsSubcommandsOnce(t *testing.T) {
	a, b := DataCommands().(*table), DataCommands().(*table)
	if x, y := len(a.byName["script"].Subcommands), len(b.byName["script"].Subcommands); x != y || x != len(b.byName["script"].Subs) {
		t.Fatalf("SCRIPT has %d and %d subcommand specs, want one per subcommand", x, y)
	}
}

func TestNewTablePanicsOnInvalidCommand(t *testing.T) {
	row := read("x", 1, 0, timeCmd, "", "").Def
	neither := row
	neither.Read = nil
	for what, list := range map[string][]commandDef{
		"declared twice": {row, row},
		"no function":    {neither},
		"a long name":    {read(strings.Repeat("x", maxName+1), 1, 0, timeCmd, "", "").Def},
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s: NewTable did not panic", what)
				}
			}()
			newTable(list)
		}()
	}
}

// flagNames maps command flags to their names in Redis's COMMAND INFO.
var flagNames = map[command.Flags]string{
	command.Write: "write", command.ReadOnly: "readonly", command.DenyOOM: "denyoom", command.Fast: "fast", command.NoScript: "noscript",
}

// hasOwnAccessFlags reports whether phonond deliberately flags a command as "write" or "readonly" although
// Redis does not. In phonond these flags describe the effect on the replicated state.
func hasOwnAccessFlags(name string) bool {
	return strings.HasPrefix(name, "script|") || strings.HasPrefix(name, "eval") ||
		strings.HasPrefix(name, "fcall") || name == "time" || name == "object|help" || name == "pfselftest"
}

// inRedis7 reports whether a command with this Since version exists in Redis 7.0.
func inRedis7(since string) bool {
	var major, minor int
	fmt.Sscanf(since, "%d.%d", &major, &minor)
	return since != "" && (major < 7 || major == 7 && minor == 0)
}

func TestCommandSpecsMatchRedis(t *testing.T) {
	redis := connect(t, proctest.RunRedis(t), 3)
	for _, cmd := range DataCommands().(*table).byName {
		if cmd.Has(command.Internal) {
			continue
		}
		info := redis.must(t, "COMMAND", "INFO", cmd.Name).Elems[0].Elems
		docs := redis.must(t, "COMMAND", "DOCS", cmd.Name).Elems
		if !inRedis7(cmd.Since) {
			if len(info) > 0 {
				t.Errorf("%s: since %q, but Redis 7.0 has it", cmd.Name, cmd.Since)
			}
			continue
		}
		if len(info) == 0 || len(docs) == 0 {
			t.Errorf("%s: not a Redis command", cmd.Name)
			continue
		}
		if int64(cmd.Arity) != info[1].Int {
			t.Errorf("%s: arity %d, want %d", cmd.Name, cmd.Arity, info[1].Int)
		}
		for flag, name := range flagNames {
			want := false
			for _, f := range info[2].Elems {
				want = want || f.Str == name
			}
			if (flag == command.Write || flag == command.ReadOnly) && hasOwnAccessFlags(cmd.Name) {
				continue
			}
			if cmd.Has(flag) != want {
				t.Errorf("%s: flag %s is %v, want %v", cmd.Name, name, cmd.Has(flag), want)
			}
		}
		for i, n := range []int{cmd.FirstKey, cmd.LastKey, cmd.KeyStep} {
			if int64(n) != info[3+i].Int {
				t.Errorf("%s: got %d in field %d of (first key, last key, step), want %d", cmd.Name, n, i, info[3+i].Int)
			}
		}
		of := map[string]resp.Value{}
		for i := 0; i+1 < len(docs[1].Elems); i += 2 {
			of[docs[1].Elems[i].Str] = docs[1].Elems[i+1]
		}
		if cmd.Since != of["since"].Str || cmd.Group != of["group"].Str {
			t.Errorf("%s: since %q in group %q, want %q in %q", cmd.Name, cmd.Since, cmd.Group, of["since"].Str, of["group"].Str)
		}
		if cmd.Summary == "" || !strings.HasSuffix(cmd.Summary, ".") {
			t.Errorf("%s: summary %q does not end with a period", cmd.Name, cmd.Summary)
		}
	}
}
