package membership

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/cluster/group"
	"phonond/fsm/system"
)

func open(t *testing.T, dir string) *Positions {
	t.Helper()
	p, err := OpenPositions(dir, "mine")
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestOldCopyIsTold(t *testing.T) {
	known := group.Position{Vote: 5, Term: 4, Index: 100}
	for _, tc := range []struct {
		name  string
		found group.Position
		old   bool
	}{
		{"the same", known, false},
		{"more entries", group.Position{Vote: 5, Term: 4, Index: 120}, false},
		{"fewer entries, but of a later term: those between were never committed", group.Position{Vote: 6, Term: 6, Index: 90}, false},
		{"an entry is missing", group.Position{Vote: 5, Term: 4, Index: 99}, true},
		{"more entries, but of an earlier term", group.Position{Vote: 5, Term: 3, Index: 120}, true},
		{"a vote is missing", group.Position{Vote: 4, Term: 4, Index: 100}, true},
		{"nothing is there", group.Position{}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p := open(t, t.TempDir())
			if err := p.hear("n2", map[string]reach{"mine": {"eu": known, "us": known}, "another": {"eu": {Index: 1e6}}}); err != nil {
				t.Fatalf("before its groups are open: %v", err)
			}
			if err := p.Admit("eu", tc.found); errors.Is(err, errOldDirectory) != tc.old {
				t.Errorf("heard before: %v", err)
			}

			p = open(t, t.TempDir())
			if err := p.Admit("eu", tc.found); err != nil {
				t.Fatalf("nobody knows it yet: %v", err)
			}
			if err := p.hear("n2", map[string]reach{"mine": {"eu": known}}); errors.Is(err, errOldDirectory) != tc.old {
				t.Errorf("heard later: %v", err)
			}
			if p.hasMet("n2") == tc.old {
				t.Errorf("it has met n2: %v", !tc.old)
			}
		})
	}
}

// TestWhatANodeSaysComesBack: other nodes send back positions that this node has reported since its
// start.
func TestWhatANodeSaysComesBack(t *testing.T) {
	p := open(t, t.TempDir())
	if err := p.Admit("eu", group.Position{Vote: 1, Term: 1, Index: 1}); err != nil {
		t.Fatal(err)
	}
	later := reach{"eu": {Vote: 2, Term: 2, Index: 50}}
	p.told(later)
	if err := p.hear("n2", map[string]reach{"mine": later}); err != nil {
		t.Error(err)
	}
	if err := p.hear("n3", nil); err != nil || !p.hasMet("n3") {
		t.Errorf("a node that knows nothing: %v", err)
	}
}

func TestPositionsAreKept(t *testing.T) {
	dir := t.TempDir()
	p := open(t, dir)
	p.note(statement{"theirs", reach{"eu": {Vote: 3, Term: 2, Index: 50}}, system.Version{}})
	p.note(statement{"theirs", reach{"eu": {Vote: 3, Term: 2, Index: 40}}, system.Version{}}) // an older message that arrives late
	if err := p.save(); err != nil {
		t.Fatal(err)
	}
	if got := open(t, dir).all()["theirs"]["eu"]; got != (group.Position{Vote: 3, Term: 2, Index: 50}) {
		t.Errorf("it remembers %+v", got)
	}
	path := filepath.Join(dir, positionsFile)
	if err := os.WriteFile(path, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenPositions(dir, "mine"); err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "remove it") {
		t.Errorf("a damaged file: %v", err)
	}
}

// TestPositionsOfGoneSeats: the positions of a seat that was taken from its node do not stay for ever, although nodes
// that do not know it yet go on sending them.
func TestPositionsOfGoneSeats(t *testing.T) {
	dir := t.TempDir()
	p := open(t, dir)
	said := map[string]reach{"lost": {"eu": {Index: 7}}, "kept": {"eu": {Index: 8}}}
	for range 2 {
		if err := p.hear("n2", said); err != nil {
			t.Fatal(err)
		}
		p.Forget([]system.Identity{{Node: "n3", DirID: "lost"}})
		if all := p.all(); len(all) != 1 || all["kept"]["eu"].Index != 8 {
			t.Errorf("%v", all)
		}
	}
	if err := p.save(); err != nil {
		t.Fatal(err)
	}
	if all := open(t, dir).all(); len(all) != 1 {
		t.Errorf("on disk: %v", all)
	}
}
