package route

import (
	"strings"
	"testing"

	"phonond/cluster/internal/placement"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// tables returns slot tables for a three-region cluster, by placement configuration.
func tables(t *testing.T) map[string]*Table {
	t.Helper()
	regions := []string{"east", "west", "eu"}
	spread, primary := placement.Slots(regions), placement.Slots(regions[:1])
	list := map[string]*Table{}
	for name, of := range map[string]struct {
		ranges, spread []placement.Range
		rules          []placement.Rule
	}{
		"primary":              {primary, nil, nil},
		"primary, eu in eu":    {primary, nil, []placement.Rule{{Prefix: "eu:", Region: "eu"}}},
		"primary, jobs spread": {primary, spread, []placement.Rule{{Prefix: "jobs:"}, {Prefix: "jobs:mail:", Region: "west"}}},
		"spread":               {spread, nil, []placement.Rule{{Prefix: "eu:", Region: "eu"}, {Prefix: "eu:old:", Region: "west"}}},
	} {
		table, err := NewTable(1, of.ranges, of.spread, of.rules)
		if err != nil {
			t.Fatal(err)
		}
		list[name] = table
	}
	return list
}

func TestRegionFollowsPlacementRules(t *testing.T) {
	tables := tables(t)
	for _, tt := range []struct{ table, key, want string }{
		{"primary", "foo", "east"}, {"primary", "eu:1", "east"}, {"primary", "{x}y", "east"},
		{"primary, eu in eu", "foo", "east"}, {"primary, eu in eu", "eu:1.lock", "eu"},
		{"primary, jobs spread", "foo", "east"}, {"primary, jobs spread", "jobs:mail:1", "west"},
		{"primary, jobs spread", "jobs:2", "eu"}, {"primary, jobs spread", "jobs:4", "east"}, {"primary, jobs spread", "jobs:5", "west"},
		{"spread", "foo", "eu"},
	} {
		if got := tables[tt.table].Region([]byte(tt.key)); got != tt.want {
			t.Errorf("table %s: region of %q = %q, want %q", tt.table, tt.key, got, tt.want)
		}
	}
	all := []string{"east", "west", "eu"}
	for name, want := range map[string]string{
		"primary":              "east",
		"primary, eu in eu":    "east eu",
		"primary, jobs spread": "east west eu",
		"spread":               "east west eu",
	} {
		if got := strings.Join(tables[name].Owners(all), " "); got != want {
			t.Errorf("table %s: Owners = %s, want %s", name, got, want)
		}
	}
}

// A pattern belongs to a region only if no matching key can be in another region.
func TestKeyPatternIsRoutedToRegionOnlyIfItOwnsAllMatches(t *testing.T) {
	tables := tables(t)
	for _, tt := range []struct{ table, pattern, want string }{
		{"primary", "*", "east"},
		{"primary, eu in eu", "*", ""}, {"primary, eu in eu", "LIMITER*", "east"}, {"primary, eu in eu", "eu:*", "eu"},
		{"primary, eu in eu", "e*", ""}, {"primary, eu in eu", "e?", ""}, {"primary, eu in eu", "eu", "east"},
		{"primary, eu in eu", "phonon_*", ""}, {"primary, eu in eu", "phon*", ""}, {"primary, eu in eu", "phonon_User*", "east"},
		{"primary, eu in eu", "phonon_eu:*", ""}, // the key phonon_eu:1 itself is in east
		{"primary, eu in eu", "phonon_eu:*.nodelist", "eu"}, {"primary, eu in eu", "{eu:1}*", "eu"}, {"primary, eu in eu", "*{x}", "east"},
		{"primary, jobs spread", "jobs:*", ""}, {"primary, jobs spread", "jobs:mail:*", "west"}, {"primary, jobs spread", "queue:*", "east"},
		{"spread", "LIMITER*", ""}, {"spread", "eu:*", ""}, {"spread", "eu:new:*", "eu"}, {"spread", "eu:old:[ab]", "west"}, {"spread", "{x}*", "eu"},
	} {
		if got := tables[tt.table].regionOfPattern([]byte(tt.pattern), `*?[\`); got != tt.want {
			t.Errorf("table %s: region of %q = %q, want %q", tt.table, tt.pattern, got, tt.want)
		}
	}
}

func TestCrossSlotErrorNamesKeysRegionsAndRemedy(t *testing.T) {
	tables := tables(t)
	long := strings.Repeat("x", 1000) + "{foo}" // the tag foo belongs to region eu
	for _, tt := range []struct {
		table string
		calls [][]string
		want  []string
	}{
		{
			table: "spread",
			calls: [][]string{{"BRPOP", "queue:critical", "queue:low", "1"}},
			want:  []string{`"queue:critical" lives in west, "queue:low" lives in eu. `, "{tag}", "phononctl place"},
		},
		{
			table: "spread",
			calls: [][]string{{"INCR", "{foo}a"}, {"INCR", "{foo}b"}, {"INCR", "celery"}},
			want:  []string{`"{foo}a" lives in eu, "celery" lives in east`},
		},
		{
			table: "spread",
			calls: [][]string{{"INCR", long}, {"INCR", "{user1000}\r\n\x00\xff"}},
			want:  []string{`xxx"... lives in eu, "{user1000}\r\n\x00\xff" lives in east`},
		},
		{
			table: "spread",
			calls: [][]string{{"DBSIZE"}},
			want:  []string{": DBSIZE spans several regions. Send DBSIZE by itself"},
		},
		{
			table: "spread",
			calls: [][]string{{"GET", "foo"}, {"SCRIPT", "FLUSH"}},
			want:  []string{`"foo" lives in eu, SCRIPT FLUSH spans several regions`},
		},
		{
			table: "primary, eu in eu",
			calls: [][]string{{"SORT", "list", "BY", "eu:*"}},
			want:  []string{`"list" lives in east, "eu:*" lives in eu`},
		},
	} {
		got := tables[tt.table].crossSlot(nil, calls(tt.calls...)).Str
		if !strings.HasPrefix(got, resp.ErrCrossSlot.Str+": ") || strings.ContainsAny(got, "\r\n") || len(got) > 500 {
			t.Errorf("crossSlot(%q) = %q, want a short one-line CROSSSLOT error", tt.calls, got)
		}
		for _, want := range tt.want {
			if !strings.Contains(got, want) {
				t.Errorf("crossSlot(%q) = %q, want it to contain %q", tt.calls, got, want)
			}
		}
	}
	watched := []command.KeyVersion{{Key: []byte("foo")}}
	got := tables["spread"].crossSlot(watched, calls([]string{"GET", "{user1000}"})).Str
	if !strings.Contains(got, `"foo" lives in eu, "{user1000}" lives in east`) {
		t.Error(got)
	}
}

func TestScriptAccessingKeysOfOtherRegionGetsExplanatoryError(t *testing.T) {
	tables := tables(t)
	for _, tt := range []struct{ table, call, want string }{
		{"primary", "KEYS *", ""}, {"primary", "FLUSHALL", ""}, {"primary", "GET eu:1", ""},
		{"primary, eu in eu", "GET foo", ""}, {"primary, eu in eu", "KEYS LIMITER*", ""}, {"primary, eu in eu", "SCAN 0 COUNT 9 MATCH LIMITER*", ""},
		{"primary, eu in eu", "KEYS *", `"*" spans several regions, the script runs in east`},
		{"primary, eu in eu", "SCAN 0", "SCAN spans several regions"}, {"primary, eu in eu", "DBSIZE", "DBSIZE spans several regions"},
		{"primary, eu in eu", "GET eu:1", `"eu:1" lives in eu, the script runs in east. Name the keys of a script in KEYS`},
		{"spread", "KEYS LIMITER*", `"LIMITER*" spans several regions`},
	} {
		c := calls(strings.Fields(tt.call))[0]
		if got := tables[tt.table].WrongGroup("east", &c); !strings.HasPrefix(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("table %s: WrongGroup(%s) = %q, want prefix %q", tt.table, tt.call, got, tt.want)
		}
	}
}
