package gossip

import (
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/tasks"
)

const (
	// firstRetry is the first pause between attempts while no other node is alive. It doubles up to
	// RejoinInterval.
	firstRetry = time.Second
	// maxParallelJoins limits concurrent join attempts. A failed attempt lasts for memberlist's TCP timeout, 10
	// s or 30 s.
	maxParallelJoins = 8
)

// rejoinLoop contacts missing nodes and reports conflicts, until Stop.
func (g *Gossip) rejoinLoop() {
	pause := firstRetry
	for {
		g.join()
		for _, c := range g.table.prune(time.Now(), g.conflictDelay) {
			g.cfg.Log.Warn("gossip: two processes claim the same node id",
				"node", c.ID, "addr", c.Addrs[0], "other", c.Addrs[1])
			if g.cfg.OnConflict != nil {
				g.cfg.OnConflict(c)
			}
		}
		wait := g.cfg.RejoinInterval
		if alone := len(g.table.liveAddrs()) < 2; alone {
			wait = min(pause, wait)
			pause = 2 * wait
		} else {
			pause = firstRetry
		}
		if !tasks.Sleep(g.ctx, wait) {
			return
		}
	}
}

// join tries to reach all seeds and all known members that are not alive.
func (g *Gossip) join() {
	g.mu.Lock()
	left := g.left
	g.mu.Unlock()
	if left {
		return
	}
	missing := g.missing()
	next := make(chan string)
	var workers sync.WaitGroup
	for range min(maxParallelJoins, len(missing)) {
		workers.Go(func() {
			for addr := range next {
				if _, err := g.list.Join([]string{addr}); err != nil {
					g.cfg.Log.Debug("gossip: failed to join node", "addr", addr, "err", err)
				}
			}
		})
	}
	for _, addr := range missing {
		select {
		case next <- addr:
		case <-g.ctx.Done():
		}
	}
	close(next)
	workers.Wait()
}

// missing returns the addresses of seeds and members that are not alive.
func (g *Gossip) missing() []string {
	wanted := slices.Clone(g.cfg.Seeds())
	for _, m := range g.table.members() {
		if !m.Alive {
			wanted = append(wanted, m.GossipAddr)
		}
	}
	done := g.table.liveAddrs()
	var missing []string
	for _, addr := range wanted {
		found, err := g.cfg.resolve(g.ctx, addr)
		if err != nil {
			g.cfg.Log.Info("gossip: failed to resolve address", "addr", addr, "err", err)
		}
		for _, a := range found {
			if !done[a.String()] {
				done[a.String()] = true
				missing = append(missing, a.String())
			}
		}
	}
	return missing
}
