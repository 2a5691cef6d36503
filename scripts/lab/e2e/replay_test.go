package e2e

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// TestReplayedClientTrafficGetsSameRepliesAsOnRedis replays recordings of phonon clients against a node of the second
// region: first undisturbed, then while every group's leadership moves once a second, PHONOND_MOVES times. It
// uses the recordings in PHONOND_VECTORS, or else the excerpts in testdata.
func TestReplayedClientTrafficGetsSameRepliesAsOnRedis(t *testing.T) {
	c := start(t, spreadKeys)
	node := c.Nodes()[2]
	paths := phononRecordings(t)
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) { t.Logf("%d replies are equal", replay(t, node, path)) })
	}
	t.Run("while leaders change", func(t *testing.T) {
		want := number(t, "PHONOND_MOVES", 4)
		leaderRotator := startLeaderRotator(c)
		deadline := time.Now().Add(timeout + time.Duration(2*want)*moveEvery)
		replays, replies := 0, 0
		for ; (leaderRotator.least() < want || replays < len(paths)) && time.Now().Before(deadline); replays++ {
			replies += replay(t, node, paths[replays%len(paths)])
		}
		moves := leaderRotator.stop()
		t.Logf("%d replays, %d replies are equal, leadership transfers: %v", replays, replies, moves)
		if replays < len(paths) {
			t.Errorf("only %d replays", replays)
		}
		for _, g := range []string{"system", "us-east-1", "us-west-1"} {
			if moves[g] < want {
				t.Errorf("leadership of group %s moved %d times, want %d", g, moves[g], want)
			}
		}
	})
	awaitConvergence(t, c)
}

// phononRecordings returns the paths of the recorded conversations.
func phononRecordings(t *testing.T) []string {
	t.Helper()
	dir := os.Getenv("PHONOND_VECTORS")
	if dir == "" {
		dir = "testdata"
	}
	paths, err := filepath.Glob(filepath.Join(dir, "phonon-*.jsonl"))
	must(t, err)
	if len(paths) != 3 {
		t.Fatalf("%s: %d recordings, want 3", dir, len(paths))
	}
	return paths
}

// replay flushes the cluster, replays a recording, and returns the number of replies compared.
func replay(t *testing.T, node *proctest.Node, path string) (n int) {
	t.Helper()
	empty := dial(t, node.RESP)
	do(t, empty, "FLUSHALL")
	do(t, empty, "SCRIPT", "FLUSH")
	n, err := proctest.Replay(node.RESP, path)
	must(t, err)
	return n
}

// moveEvery is the interval between leadership transfers.
const moveEvery = time.Second

// leaderRotator rotates the leadership of every group among its voters, sending the commands to each node in
// turn.
type leaderRotator struct {
	cluster *proctest.Cluster
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu    sync.Mutex
	moves map[string]int // the number of transfers of each group
}

func startLeaderRotator(c *proctest.Cluster) *leaderRotator {
	m := &leaderRotator{cluster: c, moves: map[string]int{}}
	ctx, cancel := context.WithCancel(context.Background())
	m.cancel = cancel
	m.running.Go(func() {
		for n := 0; proctest.Sleep(ctx, moveEvery); n++ {
			m.moveAll(c.Nodes()[n%len(c.Nodes())])
		}
	})
	return m
}

// moveAll transfers each group's leadership to its next voter. Rejected transfers, as during an election, are
// not counted.
func (m *leaderRotator) moveAll(via *proctest.Node) {
	groups, err := via.Groups()
	if err != nil {
		return
	}
	for _, g := range groups {
		next := g.Voters[(slices.Index(g.Voters, g.Leader)+1)%len(g.Voters)]
		if _, err := proctest.Call(via.RESP, "PHONON.TRANSFER-LEADER", g.Name, next); err == nil && g.Leader != "" {
			m.mu.Lock()
			m.moves[g.Name]++
			m.mu.Unlock()
		}
	}
}

// least returns the smallest number of transfers of any group.
func (m *leaderRotator) least() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.moves) == 0 {
		return 0
	}
	return slices.Min(slices.Collect(maps.Values(m.moves)))
}

// stop ends the transfers, and returns how many each group had.
func (m *leaderRotator) stop() map[string]int {
	m.cancel()
	m.running.Wait()
	return m.moves
}
