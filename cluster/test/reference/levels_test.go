package reference

import (
	"fmt"
	"strings"
	"testing"

	"phonond/redisproto/feature"
)

func TestFormatsPageListsTheFeatureLevels(t *testing.T) {
	_, table, found := strings.Cut(read(t, "develop/formats.md"), "\n| Level | Release")
	if !found {
		t.Fatal("docs/develop/formats.md has no table of feature levels")
	}
	table, _, _ = strings.Cut(table, "\n\n")
	rows := strings.Split(table, "\n")[2:] // without the header and its rule
	if want := feature.Highest - 1; len(rows) != want {
		t.Fatalf("docs/develop/formats.md lists %d feature levels above the base level, want %d", len(rows), want)
	}

	for level := feature.Lowest; level <= feature.Highest; level++ {
		row := rows[level-2]
		want := strings.ReplaceAll(fmt.Sprintf("| %d | %s |", level, feature.Release(level)), "  ", " ")
		if !strings.HasPrefix(row, want) {
			t.Errorf("docs/develop/formats.md has the row %.40q, which should start with %q", row, want)
		}
	}
}
