package migration

import (
	"context"
	"math"
	"sync"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
)

// A migration slows down while clients are busy, and its source groups share one rate limit. Clients may use any node,
// so each source's leader polls all nodes for their activity. [migration.conditions] passes the result to the pacer.

// nodeActivity is what a node reports during a migration.
type nodeActivity struct {
	Commands  int64               // how many commands on keys the node's clients have run
	Held      bool                // see [route.Progress.Hold]
	Estimates map[string]estimate // by source group, for those that the node leads
}

func (m *Migrator) localActivity() nodeActivity {
	a := nodeActivity{
		Commands:  m.Server.Get().Meter().KeyCommands(),
		Held:      m.Table.Load().Progress().Held(),
		Estimates: map[string]estimate{},
	}
	for group, e := range m.estimates.Range {
		a.Estimates[group.(string)] = e.(estimate)
	}
	return a
}

const (
	// activityPollInterval is how often the leader of a data group polls all nodes during a migration.
	activityPollInterval = 250 * time.Millisecond
	// activityAge is how long a node's report counts.
	activityAge = 2 * time.Second
	// activityHalfLife is how fast a node's command rate is forgotten. It rises at once but falls slowly, because
	// clients that wait for keys in transit look idle.
	activityHalfLife = 500 * time.Millisecond
)

// followActivity keeps m.activity current while this node may have keys to migrate.
func (m *Migrator) followActivity() {
	for m.Tasks.Pause(activityPollInterval, false) {
		if s := m.State.Load(); s.Migration == nil || !m.leadsDataGroup() {
			continue
		}
		for _, node := range m.Peers.Nodes() {
			m.Tasks.Go(func() { // an unreachable node must not delay the next poll
				ctx, cancel := context.WithTimeout(m.Tasks.Ctx, activityAge)
				defer cancel()
				asked := time.Now()
				if a, err := rpc.CallJSON[nodeActivity](ctx, m.Peers, node, "move-activity", nil); err == nil {
					m.activity.record(node, asked, a)
				}
			})
		}
	}
}

func (m *Migrator) leadsDataGroup() bool {
	for name, g := range m.Groups.All() {
		if name != placement.System && g.IsLeader() {
			return true
		}
	}
	return false
}

// activity holds the latest report of each node.
type activity struct {
	mu     sync.Mutex
	byNode map[string]activityReport
}

type activityReport struct {
	nodeActivity
	asked    time.Time
	rate     float64 // commands per second
	measured bool    // rate is valid, which takes two reports
}

func (a *activity) record(node string, asked time.Time, now nodeActivity) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byNode == nil {
		a.byNode = map[string]activityReport{}
	}
	last := a.byNode[node]
	next := activityReport{nodeActivity: now, asked: asked}
	switch age := asked.Sub(last.asked); {
	case age <= 0: // overtaken by a later poll
		return
	case age < activityAge:
		remembered := last.rate * math.Exp2(-float64(age)/float64(activityHalfLife))
		next.rate = max(float64(now.Commands-last.Commands)/age.Seconds(), remembered)
		next.measured = true
	}
	a.byNode[node] = next
}

// clusterActivity sums up the recent reports.
type clusterActivity struct {
	commands float64 // per second
	known    bool    // commands is valid
	held     bool
	sources  int // groups that have keys left to send
}

func (a *activity) summary(move uint64) (sum clusterActivity) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for node, r := range a.byNode {
		if time.Since(r.asked) >= activityAge {
			delete(a.byNode, node)
			continue
		}
		sum.commands += r.rate
		sum.known = sum.known || r.measured
		sum.held = sum.held || r.Held
		for _, e := range r.Estimates {
			if e.Move == move && e.Bytes > 0 {
				sum.sources++
			}
		}
	}
	return sum
}
