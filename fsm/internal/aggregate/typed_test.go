package aggregate

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"
)

// cell turns "d:1.5" into the cell with the tag d.
func cell(text string) string {
	if len(text) > 1 && text[1] == ':' {
		return "\x00" + text[:1] + text[2:]
	}
	return text
}

func mergeTyped(op Operator, old, value string) string {
	fields := Fields{{Name: "x", Operator: op, Tag: tagDecimal}}
	merged, conflict := fields.Merge(nil, Join(old), []string{value})
	if conflict != "" {
		return conflict
	}
	return fields.Values(List(merged))[0]
}

func TestTypedValuesMergeExactlyOrNotAtAll(t *testing.T) {
	const early, late = "2026-01-01T00:00:00.000000", "2026-01-01T00:00:00.000001"
	mixed, overflow := fmt.Sprintf(string(Mixed), "x"), fmt.Sprintf(string(Overflow), "x")
	for _, c := range []struct {
		op               Operator
		old, value, want string
	}{
		{op: Sum, old: "d:0.1", value: "d:0.2", want: "d:0.3"},
		{op: Sum, old: Absent, value: "d:0.10", want: "d:0.10"},
		{op: Sum, old: "d:0.0004", value: "-1", want: "d:-0.9996"},
		{op: Sum, old: "9223372036854775807", value: "d:1", want: "d:9223372036854775808"},
		{op: Sum, old: "d:-0.5", value: "d:0.50", want: "d:0.00"},
		{op: Sum, old: "d:" + strings.Repeat("9", maxDecimal), value: "1", want: overflow},
		{op: Sum, old: "d:1", value: "0.5", want: mixed},
		{op: Sum, old: "1e+20", value: "d:1", want: mixed},
		{op: Min, old: "d:10", value: "d:9.99", want: "d:9.99"},
		{op: Max, old: "d:-10", value: "-9", want: "-9"},
		{op: Max, old: "t:" + early, value: "t:" + late, want: "t:" + late},
		{op: Min, old: "l:" + early, value: "l:" + late, want: "l:" + early},
		{op: Max, old: "D:2026-12-31", value: "D:2026-02-01", want: "D:2026-12-31"},
		{op: Max, old: "t:" + early, value: "l:" + late, want: mixed},
		{op: Max, old: "7", value: "t:" + late, want: mixed},
		{op: Last, old: "t:" + late, value: "d:1", want: "d:1"},
	} {
		if got := mergeTyped(c.op, cell(c.old), cell(c.value)); got != cell(c.want) {
			t.Errorf("%s of %q and %q = %q, want %q", c.op, c.old, c.value, got, c.want)
		}
	}
}

func TestSumOfDecimalsEqualsThatOfRationals(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	sum, want := Absent, new(big.Rat)
	for range 2000 {
		n := big.NewRat(rng.Int64N(1<<62)>>rng.IntN(62)*int64(1-2*rng.IntN(2)), 1_000_000)
		text := n.FloatString(rng.IntN(7))
		n.SetString(text)
		want.Add(want, n)
		sum = mergeTyped(Sum, sum, cell("d:"+text))
		if got, ok := new(big.Rat).SetString(sum[2:]); !ok || got.Cmp(want) != 0 || !Sum.AcceptsTyped(sum) {
			t.Fatalf("after adding %s, the sum is %q, want %s", text, sum, want.FloatString(6))
		}
	}
}

func TestMalformedTypedValuesAreRejected(t *testing.T) {
	for op, values := range map[Operator][]string{
		Sum: {"d:", "d:1e5", "d:.5", "d:1.", "d:NaN", "d:+1", "d:1\n", "D:2026-12-31", "d:" + strings.Repeat("1", maxDecimal+1)},
		Max: {"t:2026-12-31T00:00:00Z", "l:2026-12-31", "D:31.12.2026", "u:0", "(:1:a", "x:1"},
	} {
		for _, value := range values {
			if op.AcceptsTyped(cell(value)) {
				t.Errorf("%s accepts %q", op, value)
			}
		}
	}
}

func TestTypedCellsAreShownReadably(t *testing.T) {
	for text, want := range map[string]string{
		"(:4:acme28:\x00t2026-12-31T03:00:00.000000": "(acme, 2026-12-31T03:00:00Z)",
		"(:4:a, b0:3:\x00i7":                         `("a, b", "", 7)`,
		"(:9:short":                                  "9:short",
		"l:2026-12-31T03:00:00.250000":               "2026-12-31T03:00:00.250000",
		"d:0.0004":                                   "0.0004",
	} {
		if got := TypedText(cell(text)); got != want {
			t.Errorf("TypedText(%q) = %q, want %q", text, got, want)
		}
	}
}

func TestTextOfATupleDoesNotDependOnTheVersionOfUnicode(t *testing.T) {
	const part = "\U0001FAE8,\U0001FAE9" // of Unicode 15 and 16
	want := "(\"\U0001FAE8,\\U0001fae9\", a)"
	if got := TypedText("\x00(9:" + part + "1:a"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
