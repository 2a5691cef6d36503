package backup

import (
	"strings"
	"testing"

	"phonond/cluster/route"
	"phonond/fsm"
)

func TestOneGroupOwnsAKeyInEveryPhaseOfAMigration(t *testing.T) {
	const (
		tables  = `"before":{"slots":[{"last":16383,"region":"a"}]},"after":{"slots":[{"last":16383,"region":"b"}]}`
		forward = `{` + tables + `}`
		stayed  = `{` + tables + `,"halted":{}}`
		moved   = `{` + tables + `,"halted":{"a":{"b":16384}}}`
		back    = `{` + tables + `,"halted":{"a":{"b":16384}},"return":true}`
	)
	item := fsm.BackupItem{Key: []byte("key")}
	before := int(route.Slot(item.Key))
	past := before + 1
	at := func(move uint64, plan string, closed, opened int) fsm.Ownership {
		return fsm.Ownership{Move: move, Plan: plan, Closed: closed, Opened: map[string]int{"a": opened, "b": opened}}
	}
	for name, tt := range map[string]struct {
		a, b fsm.Ownership
		want string
	}{
		"only the source has begun":      {at(1, forward, 0, 0), fsm.Ownership{}, "a"},
		"only the target has begun":      {fsm.Ownership{}, at(1, forward, 0, 0), "a"},
		"not yet closed":                 {at(1, forward, before, 0), at(1, forward, 0, before), "a"},
		"in transit":                     {at(1, forward, past, 0), at(1, forward, 0, before), "a"},
		"opened":                         {at(1, forward, past, 0), at(1, forward, 0, past), "b"},
		"opened, source halted":          {at(2, forward, past, 0), at(1, forward, 0, past), "b"},
		"in transit, target rolled back": {at(2, forward, past, 0), at(3, stayed, fsm.AllSlots, 0), "a"},
		"in transit, source rolled back": {at(3, stayed, fsm.AllSlots, 0), at(2, forward, 0, before), "a"},
		"opened, target rolled back":     {at(2, forward, past, 0), at(3, moved, fsm.AllSlots, 0), "b"},
		"returning":                      {at(4, back, 0, before), at(4, back, past, 0), "b"},
		"returned":                       {at(4, back, 0, past), at(4, back, past, 0), "a"},
		"source recovered":               {at(1, forward, 0, 0), at(1, forward, 0, past), "b"},
	} {
		tt.a.Group, tt.b.Group = "a", "b"
		var owners []string
		for _, group := range []string{"a", "b"} {
			owned, err := ownedBy(group, []fsm.Ownership{tt.a, tt.b})
			if err != nil {
				t.Fatal(err)
			}
			if owned(item) {
				owners = append(owners, group)
			}
		}
		if got := strings.Join(owners, " "); got != tt.want {
			t.Errorf("%s: the backup takes the key from %q, want %q", name, got, tt.want)
		}
	}
}
