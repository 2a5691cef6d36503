package e2e

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

// moveEvery is the interval at which a mover transfers every lead.
const moveEvery = time.Second

// mover transfers the lead of every group from voter to voter, by commands to one node after the
// other.
type mover struct {
	cluster *proctest.Cluster
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu    sync.Mutex
	moves map[string]int // the number of transfers of each group
}

func startMover(c *proctest.Cluster) *mover {
	m := &mover{cluster: c, moves: map[string]int{}}
	ctx, cancel := context.WithCancel(context.Background())
	m.cancel = cancel
	m.running.Go(func() {
		tick := time.NewTicker(moveEvery)
		defer tick.Stop()
		for n := 0; ; n++ {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				m.moveAll(c.Nodes()[n%len(c.Nodes())])
			}
		}
	})
	return m
}

// moveAll transfers every lead to the next voter. A transfer that is refused, for example during an
// election, does not count.
func (m *mover) moveAll(via *proctest.Node) {
	groups, err := via.Groups()
	if err != nil {
		return
	}
	for _, g := range groups {
		next := g.Voters[(slices.Index(g.Voters, g.Leader)+1)%len(g.Voters)]
		if _, err := proctest.Ask(via.RESP, "PHONON.TRANSFER-LEADER", g.Name, next); err == nil && g.Leader != "" {
			m.mu.Lock()
			m.moves[g.Name]++
			m.mu.Unlock()
		}
	}
}

// least returns the smallest number of transfers of any group.
func (m *mover) least() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.moves) == 0 {
		return 0
	}
	return slices.Min(slices.Collect(maps.Values(m.moves)))
}

// stop ends the transfers, and returns how many each group had.
func (m *mover) stop() map[string]int {
	m.cancel()
	m.running.Wait()
	return m.moves
}
