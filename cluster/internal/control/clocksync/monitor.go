package clocksync

import (
	"context"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
)

// pollInterval is how often a node reads the wall clocks of the other nodes. The CLUSTER command relies on these
// calls to notice a hung node.
const pollInterval = 5 * time.Second

// Monitor feeds [Clocks] with readings of all nodes' wall clocks, logs clock skew, and advances the cluster wall time of
// the groups that this node leads if it lags.
type Monitor struct {
	Clocks *Clocks
	Peers  *rpc.Peers
	Tasks  *tasks.Tasks
	Log    *slog.Logger
	Wall   func() time.Time
	Uptime func() time.Duration
	// GroupTimes yields the cluster wall time of each group that this node leads and that has one.
	GroupTimes iter.Seq2[string, time.Time]
	// Greet exchanges hello messages with a node, and thereby records a reading of its clock.
	Greet func(ctx context.Context, node string)
	// CanSetTime returns an error unless all nodes support the command behind SetTime.
	CanSetTime func() error
	// SetTime sets a group's wall time to the time that most nodes agree on, and returns the adjustment.
	SetTime func(group string) (by time.Duration, err error)
}

// Handlers returns the RPC handlers of this package by method name.
func (m *Monitor) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{"clock": rpc.JSON(func(struct{}) (Report, error) { return m.Local(), nil })}
}

// Local returns a reading of this node's wall clock and of the groups that it leads.
func (m *Monitor) Local() Report {
	a := Report{Wall: m.Wall().UnixMilli(), Groups: map[string]int64{}}
	for name, at := range m.GroupTimes {
		a.Groups[name] = a.Wall + at.UnixMilli() - m.Wall().UnixMilli() // adjust the group's time to the moment when a.Wall was read, which may be a while ago
	}
	return a
}

func (m *Monitor) readLocal() {
	start := m.Uptime() // take the uptime first: reading the clocks may take seconds on a busy machine
	m.Clocks.Record(m.Peers.Self, m.Local(), start)
}

// Learn reads the nodes' clocks at the start of a leader's term, unless this node already knows the majority's
// time. Its RPC connections may not be open yet, so Learn uses the hello exchange instead.
func (m *Monitor) Learn(ctx context.Context) {
	m.readLocal()
	if _, known := m.Clocks.Now(); known {
		return
	}
	nodes := m.Peers.Nodes()
	greeted := tasks.Race(nodes, func(node string) struct{} {
		if node != m.Peers.Self {
			m.Greet(ctx, node)
		}
		return struct{}{}
	})
	for range nodes {
		select {
		case <-greeted:
		case <-ctx.Done():
			return
		}
		if _, known := m.Clocks.Now(); known {
			return
		}
	}
}

// Run polls the clocks until the node stops. It logs each problem when it appears and when it clears.
func (m *Monitor) Run() {
	var reported map[string]string
	for m.Tasks.Pause(pollInterval, reported == nil) {
		m.Poll()
		m.advanceLagging()
		problems := m.Clocks.Comparison().Warnings()
		for _, subject := range slices.Sorted(maps.Keys(problems)) {
			if _, known := reported[subject]; !known {
				m.Log.Warn(problems[subject])
			}
		}
		for _, subject := range slices.Sorted(maps.Keys(reported)) {
			if _, persists := problems[subject]; !persists {
				m.Log.Info("clock problem cleared: " + subject)
			}
		}
		reported = problems
	}
}

// Poll reads the clocks of all nodes.
func (m *Monitor) Poll() {
	m.readLocal()
	rpc.CallAll(m.Peers, func(ctx context.Context, node string) (a Report, err error) {
		if node == m.Peers.Self {
			return a, nil
		}
		ctx, cancel := context.WithTimeout(ctx, rpc.Timeout/2) // a slower reply would be too imprecise a clock reading
		defer cancel()
		start := m.Uptime()
		if a, err = rpc.CallJSON[Report](ctx, m.Peers, node, "clock", nil); err == nil {
			m.Clocks.Record(node, a, start)
		}
		return a, err
	})
}

// advanceLagging steps the wall time of the groups that this node leads forward if it is behind the majority's.
// A new leader does this with its first entry, unless it does not know the majority's time yet.
func (m *Monitor) advanceLagging() {
	now, known := m.Clocks.Now()
	for name, at := range m.GroupTimes {
		lag := time.UnixMilli(now).Sub(at)
		if !known || lag <= MaxSkew || m.CanSetTime() != nil {
			continue
		}
		if _, err := m.SetTime(name); err == nil {
			m.Log.Info("advanced the cluster wall time to match most nodes", "group", name, "by", lag)
		}
	}
}
