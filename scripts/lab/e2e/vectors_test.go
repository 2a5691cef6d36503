package e2e

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// TestRecordedConversations sends recorded commands of phonon clients to a node of the second
// region, and compares the replies with those of a real Redis. It does so first without
// disturbance, then while the lead of every group changes once a second, PHONOND_MOVES times. The
// conversations are in the directory PHONOND_VECTORS; without it, their beginnings in testdata are
// used.
func TestRecordedConversations(t *testing.T) {
	c := start(t, spreading)
	node := c.Nodes()[2]
	paths := conversations(t)
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) { t.Logf("%d replies are equal", replay(t, node, path)) })
	}
	t.Run("while leaders change", func(t *testing.T) {
		want := number(t, "PHONOND_MOVES", 4)
		mover := startMover(c)
		deadline := time.Now().Add(patience + time.Duration(2*want)*moveEvery)
		replays, replies := 0, 0
		for ; (mover.least() < want || replays < len(paths)) && time.Now().Before(deadline); replays++ {
			replies += replay(t, node, paths[replays%len(paths)])
		}
		moves := mover.stop()
		t.Logf("%d replays, %d replies are equal, leads moved: %v", replays, replies, moves)
		if replays < len(paths) {
			t.Errorf("only %d replays", replays)
		}
		for _, g := range []string{"system", "us-east-1", "us-west-1"} {
			if moves[g] < want {
				t.Errorf("the lead of group %s moved %d times, not %d", g, moves[g], want)
			}
		}
	})
	settled(t, c)
}

// conversations returns the paths of the recorded conversations.
func conversations(t *testing.T) []string {
	t.Helper()
	dir := os.Getenv("PHONOND_VECTORS")
	if dir == "" {
		dir = "testdata"
	}
	paths, err := filepath.Glob(filepath.Join(dir, "phonon-*.jsonl"))
	must(t, err)
	if len(paths) != 3 {
		t.Fatalf("%s: %d conversations, not 3", dir, len(paths))
	}
	return paths
}

// replay empties a node, replays a conversation, and returns how many replies it compared.
func replay(t *testing.T, node *proctest.Node, path string) (n int) {
	t.Helper()
	empty := dial(t, node.RESP)
	do(t, empty, "FLUSHALL")
	do(t, empty, "SCRIPT", "FLUSH")
	n, err := proctest.Replay(node.RESP, path)
	must(t, err)
	return n
}
