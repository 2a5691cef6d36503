package expensive

import (
	"regexp"
	"strings"
	"testing"
)

var (
	// sublinear removes the terms that grow more slowly than a value.
	sublinear = strings.NewReplacer("log(N)", "", "O(N) in all", "")
	linear    = regexp.MustCompile(`[NCRS]`)
)

func TestAllocationsFollowTheStatedComplexity(t *testing.T) {
	m, err := newModels(smallScale, fullScale)
	if err != nil {
		t.Fatal(err)
	}
	// The large values have 40 times the size. An edit of a string costs its square root, which is less than this.
	const factor, slack = 7, 8 << 10
	checked := 0
	for _, c := range commandsOnKeys() {
		complexity := table.Lookup(byteArgs(strings.Split(c.name, "|"))).Complexity
		if linear.MatchString(sublinear.Replace(complexity)) {
			continue
		}
		in, ok, err := m.steepest(c, func(small, large input) int64 { return large.cost - factor*small.cost })
		if err != nil {
			t.Error(err)
		} else if ok {
			checked++
		}
		if ok && in.cost > slack {
			t.Errorf("%s is stated to take %s, but allocates %d bytes too many for a large value", in, complexity, in.cost)
		}
	}
	if checked < 100 {
		t.Errorf("only %d commands have an input that handles few elements", checked)
	}
}
