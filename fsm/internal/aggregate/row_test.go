package aggregate

import (
	"slices"
	"testing"
)

func TestMergeAppliesEachOperator(t *testing.T) {
	const overflow = "overflow"
	for _, c := range []struct {
		op              Operator
		old, next, want string
	}{
		{Sum, "2", "-5", "-3"},
		{Sum, Absent, "+07", "7"},
		{Sum, "7", Absent, "7"},
		{Sum, "9007199254740993", "2", "9007199254740995"},
		{Sum, "9223372036854775806", "1", "9223372036854775807"},
		{Sum, "9223372036854775807", "0", "9223372036854775807"},
		{Sum, "9223372036854775807", "1", overflow},
		{Sum, "-9223372036854775808", "-1", overflow},
		{Sum, "0.5", "1.5", "2.0"},
		{Sum, "1", "1e21", "1e+21"},
		{Sum, "1e308", "1e308", overflow},
		{Min, "9007199254740993", "9007199254740992", "9007199254740992"},
		{Min, "2", "2.5", "2"},
		{Max, "9", "10", "10"},
		{Max, Absent, "-1", "-1"},
		{Last, "old", "", ""},
		{Last, "old", Absent, "old"},
	} {
		fields := Fields{{Name: "untouched", Operator: Sum}, {Name: "f", Operator: c.op}}
		merged, conflict := fields.Merge(nil, Join("1", c.old), []string{Absent, c.next})
		got := fields.Values(List(merged))
		if conflict != "" {
			got = []string{"1", overflow}
		}
		if want := []string{"1", c.want}; !slices.Equal(got, want) {
			t.Errorf("%s of %q and %q: got %q, want %q", c.op, c.old, c.next, got, want)
		}
	}
}

func TestOnlyExactFiniteNumbersAreAccepted(t *testing.T) {
	for _, value := range []string{"", " 1", "NaN", "inf", "-Infinity", "1e999", "9223372036854775808", "0x1.8p1", "1_0.0", "one"} {
		if Sum.Accepts(value) || !Last.Accepts(value) {
			t.Errorf("%q: sum accepts it: %t, last: %t", value, Sum.Accepts(value), Last.Accepts(value))
		}
	}
}

func TestRowLacksFieldsThatWereDeclaredLater(t *testing.T) {
	fields := Fields{{Name: "old", Operator: Sum}, {Name: "new", Operator: Max}}
	for _, row := range []List{Join("1"), Join("1") + "\xff", Join("1") + "\x05ab"} {
		if got := fields.Values(row); !slices.Equal(got, []string{"1", Absent}) {
			t.Errorf("%q has the values %q", row, got)
		}
	}
}
