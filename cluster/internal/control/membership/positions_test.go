package membership

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"phonond/cluster/internal/group"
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

func TestStaleDataDirIsDetected(t *testing.T) {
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
			if err := p.merge("n2", map[string]nodePosition{"mine": {"eu": known, "us": known}, "another": {"eu": {Index: 1e6}}}); err != nil {
				t.Fatalf("merge before any replica is open: %v", err)
			}
			if err := p.Admit("eu", tc.found); errors.Is(err, ErrStaleDirectory) != tc.old {
				t.Errorf("Admit after merge = %v, want stale %v", err, tc.old)
			}

			p = open(t, t.TempDir())
			if err := p.Admit("eu", tc.found); err != nil {
				t.Fatalf("Admit without known positions: %v", err)
			}
			if err := p.merge("n2", map[string]nodePosition{"mine": {"eu": known}}); errors.Is(err, ErrStaleDirectory) != tc.old {
				t.Errorf("merge after Admit = %v, want stale %v", err, tc.old)
			}
			if p.hasMet("n2") == tc.old {
				t.Errorf("hasMet(n2) = %v, want %v", tc.old, !tc.old)
			}
		})
	}
}

// Peers send back log positions that this node reported after startup. These are ahead of what it found on
// disk, but do not mean that the disk is stale.
func TestLogPositionEchoedByPeerDoesNotMarkDataDirStale(t *testing.T) {
	p := open(t, t.TempDir())
	if err := p.Admit("eu", group.Position{Vote: 1, Term: 1, Index: 1}); err != nil {
		t.Fatal(err)
	}
	later := nodePosition{"eu": {Vote: 2, Term: 2, Index: 50}}
	p.advanceLocal(later)
	if err := p.merge("n2", map[string]nodePosition{"mine": later}); err != nil {
		t.Error(err)
	}
	if err := p.merge("n3", nil); err != nil || !p.hasMet("n3") {
		t.Errorf("merge from a node without positions = %v, want nil and the node marked as met", err)
	}
}

func TestRecordedPeerLogPositionsSurviveRestart(t *testing.T) {
	dir := t.TempDir()
	p := open(t, dir)
	p.record(positionReport{"theirs", nodePosition{"eu": {Vote: 3, Term: 2, Index: 50}}, system.Version{}})
	p.record(positionReport{"theirs", nodePosition{"eu": {Vote: 3, Term: 2, Index: 40}}, system.Version{}}) // an older report that arrives late
	if err := p.save(); err != nil {
		t.Fatal(err)
	}
	if got := open(t, dir).all()["theirs"]["eu"]; got != (group.Position{Vote: 3, Term: 2, Index: 50}) {
		t.Errorf("saved position = %+v, want the highest reported", got)
	}
	path := filepath.Join(dir, positionsFile)
	if err := os.WriteFile(path, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenPositions(dir, "mine"); err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "remove it") {
		t.Errorf("OpenPositions of a damaged file = %v, want an error with its path and advice", err)
	}
}

// The position of a revoked identity is dropped, even though nodes that have not seen the revocation keep
// sending it.
func TestLogPositionsOfReplacedOrRemovedNodesAreDropped(t *testing.T) {
	dir := t.TempDir()
	p := open(t, dir)
	logged := map[string]nodePosition{"lost": {"eu": {Index: 7}}, "kept": {"eu": {Index: 8}}}
	for range 2 {
		if err := p.merge("n2", logged); err != nil {
			t.Fatal(err)
		}
		p.Forget([]system.Identity{{Node: "n3", DirID: "lost"}})
		if all := p.all(); len(all) != 1 || all["kept"]["eu"].Index != 8 {
			t.Errorf("positions = %v, want only the unrevoked one", all)
		}
	}
	if err := p.save(); err != nil {
		t.Fatal(err)
	}
	if all := open(t, dir).all(); len(all) != 1 {
		t.Errorf("saved positions = %v, want one", all)
	}
}

func TestConcurrentSavesLeaveTheLatestPositions(t *testing.T) {
	const savers, rounds = 4, 10
	dir := t.TempDir()
	p := open(t, dir)
	var wg sync.WaitGroup
	for saver := range savers {
		wg.Go(func() {
			for round := range uint64(rounds) {
				p.record(positionReport{Identity: fmt.Sprint(saver), Position: nodePosition{"eu": {Index: round + 1}}})
				if err := p.save(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()

	saved := open(t, dir).all()
	for saver := range savers {
		if got := saved[fmt.Sprint(saver)]["eu"].Index; got != rounds {
			t.Errorf("the saved index of node %d = %d, want %d", saver, got, rounds)
		}
	}
}
