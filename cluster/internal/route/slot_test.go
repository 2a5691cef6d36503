package route

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"phonond/cluster/internal/placement"
)

func TestKeyTagIsHashTagOrNameWithoutPhononPrefixAndSuffix(t *testing.T) {
	for key, want := range map[string]string{
		// hash tags, as in Redis Cluster
		"{user1000}.following":    "user1000",
		"foo{{bar}}zap":           "{bar",
		"foo{bar}{zap}":           "bar",
		"foo{}{bar}":              "foo{}{bar}",
		"foo{bar":                 "foo{bar",
		"}{":                      "}{",
		"a}b{c}":                  "c",
		"":                        "",
		"phonon_{a}b.nodelist":    "a",
		"{a}b.lock":               "a",
		"phonon_{}User.1.reflist": "{}User.1",

		// the keys that the phonon library uses for the object User.1
		"User.1":                       "User.1",
		"phonon_User.1.nodelist":       "User.1",
		"phonon_User.1.refcount":       "User.1",
		"phonon_User.1.times_modified": "User.1",
		"phonon_User.1.reflist":        "User.1",
		"User.1.lock":                  "User.1",

		// a phonon object whose own name begins with phonon_
		"phonon_Update.user.2":                 "phonon_Update.user.2",
		"phonon_phonon_Update.user.2.nodelist": "phonon_Update.user.2",
		"phonon_Update.user.2.lock":            "phonon_Update.user.2",

		// the prefix is removed only once
		"phonon_User.1.lock.nodelist": "User.1.lock",
		"User.1.lock.lock":            "User.1.lock",

		// not auxiliary keys of phonon
		"User.1.nodelist":       "User.1.nodelist",
		"phonon_User.1":         "phonon_User.1",
		"phonon_User.nodelist2": "phonon_User.nodelist2",
		"lock":                  "lock",
		"phonon.nodelist":       "phonon.nodelist",

		// the name before the suffix would be empty
		".lock":            ".lock",
		"phonon_.nodelist": "phonon_.nodelist",
		"phonon_.lock":     "phonon_",
	} {
		if got := string(Tag([]byte(key))); got != want {
			t.Errorf("Tag(%q) = %q, want %q", key, got, want)
		}
	}
}

// The expected slots come from CLUSTER KEYSLOT in Redis 7.0.15.
func TestSlotMatchesRedisCluster(t *testing.T) {
	if got := crc16([]byte("123456789")); got != 0x31C3 {
		t.Errorf("CRC16 of 123456789 is %#x, want 0x31c3", got)
	}
	for key, want := range map[string]uint16{
		"123456789":            12739,
		"foo":                  12182,
		"{user1000}.following": 3443,
		"{user1000}.followers": 3443,
		"foo{}{bar}":           8363,
		"foo{{bar}}zap":        4015,
		"foo{bar}{zap}":        5061,
		"{}":                   15257,
		"{":                    4092,
		"}{":                   12793,
		"a}b{c}":               7365,
		"":                     0,
		"foo{":                 7673,
		"x{}":                  2608,
		"User.123":             6243,
		"phonon_User.123":      10879,
	} {
		if got := Slot([]byte(key)); got != want {
			t.Errorf("Slot(%q) = %d, want %d", key, got, want)
		}
	}
}

func TestTableMapsKeysByRuleThenSlot(t *testing.T) {
	ranges := placement.Slots([]string{"east", "west", "eu"})
	ranges[0], ranges[2] = ranges[2], ranges[0]
	table, err := NewTable(7, ranges, nil, []placement.Rule{
		{Prefix: "eu:", Region: "eu"},
		{Prefix: "eu:archive:", Region: "west"},
		{Prefix: "phonon_heartbeat", Region: "east"},
	})
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]string{
		"x{slot0}":                         table.ranges.owner(Slot([]byte("slot0"))),
		"":                                 "east", // slot 0
		"foo":                              "eu",   // slot 12182 of 16384
		"{user1000}.following":             "east", // slot 3443
		"User.123":                         "west", // slot 6243
		"eu:User.1":                        "eu",
		"phonon_eu:User.1.nodelist":        "eu",
		"eu:User.1.lock":                   "eu",
		"eu:archive:1":                     "west", // the longest prefix wins
		"phonon_phonon_heartbeat.nodelist": "east",
		"phonon_heartbeat.lock":            "east",
		"{eu:1}foo":                        "eu",
		"eu:{user1000}":                    "east", // rules match the tag, not the key
		"eu":                               table.ranges.owner(Slot([]byte("eu"))),
	} {
		if got := table.Region([]byte(key)); got != want {
			t.Errorf("Region(%q) = %q, want %q", key, got, want)
		}
	}
	for slot, want := range map[uint16]string{0: "east", 5460: "east", 5461: "west", 10921: "west", 10922: "eu", 16383: "eu"} {
		if got := table.ranges.owner(slot); got != want {
			t.Errorf("owner(%d) = %q, want %q", slot, got, want)
		}
	}
	if table.Epoch() != 7 || len(table.ranges) != 3 || table.rules[0].Prefix != "phonon_heartbeat" {
		t.Errorf("unexpected table: epoch %d, ranges %v, rules %v", table.Epoch(), table.ranges, table.rules)
	}
}

func TestTableIsImmutable(t *testing.T) {
	ranges := placement.Slots([]string{"east", "west"})
	rules := []placement.Rule{{Prefix: "eu:", Region: "west"}}
	table, err := NewTable(1, ranges, nil, rules)
	if err != nil {
		t.Fatal(err)
	}
	ranges[0].Region, rules[0].Region = "moon", "moon"
	for _, key := range []string{"", "foo", "eu:1"} {
		if table.Region([]byte(key)) == "moon" {
			t.Errorf("mutating the table's input changed the owner of %q", key)
		}
	}
}

func TestNewTableRejectsInvalidRangesAndRules(t *testing.T) {
	whole := []placement.Range{{First: 0, Last: 16383, Region: "a"}}
	tests := []struct {
		name   string
		ranges []placement.Range
		rules  []placement.Rule
		says   string
	}{
		{
			name: "no slots",
			says: "end with slot -1",
		},
		{
			name:   "a gap",
			ranges: []placement.Range{{First: 0, Last: 9, Region: "a"}, {First: 11, Last: 16383, Region: "b"}},
			says:   "slot 9 is followed by",
		},
		{
			name:   "an overlap",
			ranges: []placement.Range{{First: 0, Last: 9, Region: "a"}, {First: 9, Last: 16383, Region: "b"}},
			says:   "slot 9 is followed by",
		},
		{
			name:   "an end too early",
			ranges: []placement.Range{{First: 0, Last: 16382, Region: "a"}},
			says:   "end with slot 16382",
		},
		{
			name:   "an end too late",
			ranges: []placement.Range{{First: 0, Last: 16384, Region: "a"}},
			says:   "end with slot 16384",
		},
		{
			name:   "a range backwards",
			ranges: []placement.Range{{First: 0, Last: 9, Region: "a"}, {First: 10, Last: 3, Region: "b"}},
			says:   "10-3",
		},
		{
			name:   "slots without a region",
			ranges: []placement.Range{{First: 0, Last: 16383}},
			says:   "no region",
		},
		{
			name:   "an empty prefix",
			ranges: whole,
			rules:  []placement.Rule{{Region: "a"}},
			says:   "lacks a prefix",
		},
		{
			name:   "a rule without a region",
			ranges: whole,
			rules:  []placement.Rule{{Prefix: "x"}},
			says:   "lacks a prefix or a region",
		},
		{
			name:   "two rules for a prefix",
			ranges: whole,
			rules:  []placement.Rule{{Prefix: "x", Region: "a"}, {Prefix: "x", Region: "b"}},
			says:   `two rules for "x"`,
		},
		{
			name:   "too many rules",
			ranges: whole,
			rules:  make([]placement.Rule, placement.MaxRules+1),
			says:   "at most 256",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := NewTable(1, tt.ranges, nil, tt.rules)
			if !errors.Is(err, ErrTable) || !strings.Contains(err.Error(), tt.says) {
				t.Errorf("NewTable error = %v, want it to contain %q", err, tt.says)
			}
		})
	}
}

func TestRoutingAllocatesNothing(t *testing.T) {
	table, err := NewTable(1, placement.Slots([]string{"a", "b"}), nil, []placement.Rule{{Prefix: "eu:", Region: "b"}})
	if err != nil {
		t.Fatal(err)
	}
	keys := [][]byte{[]byte("foo"), []byte("eu:1"), []byte("{x}y"), []byte("phonon_User.1.nodelist"), []byte("User.1.lock")}
	if n := testing.AllocsPerRun(100, func() {
		for _, key := range keys {
			table.Region(key)
		}
	}); n != 0 {
		t.Errorf("Region allocates %v times, want 0", n)
	}
}

// FuzzTag checks that all keys that phonon keeps for one object, such as its lock and refcount, share a slot.
func FuzzTag(f *testing.F) {
	for _, s := range []string{"User.1", "phonon_x", "{a}b", "x.lock", "a{", "", "}{", "{}"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, resource string) {
		if resource == "" {
			return
		}
		// The object's own name may look like another object's auxiliary key (such as x.lock), so the auxiliary
		// keys are compared only with each other.
		want := Slot([]byte(fmt.Sprintf("phonon_%s.nodelist", resource)))
		for _, shape := range []string{"phonon_%s.refcount", "phonon_%s.times_modified", "phonon_%s.reflist", "%s.lock"} {
			if key := fmt.Sprintf(shape, resource); Slot([]byte(key)) != want {
				t.Errorf("Slot(%q) = %d, want the node list's slot %d", key, Slot([]byte(key)), want)
			}
		}
	})
}

func BenchmarkRegion(b *testing.B) {
	table, err := NewTable(1, placement.Slots([]string{"a", "b", "c"}), nil, nil)
	if err != nil {
		b.Fatal(err)
	}
	key := []byte("phonon_User.123456.times_modified")
	for b.Loop() {
		table.Region(key)
	}
}
