package clocksync

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// pollInterval is how often a node reads the wall clocks of the other nodes. The CLUSTER command relies on these
// calls to notice a hung node.
const pollInterval = 5 * time.Second

// Monitor feeds [Clocks] with readings of all nodes' wall clocks, logs clock skew, and advances the cluster wall time
// of the groups that this node leads if it lags.
type Monitor struct {
	Clocks  *Clocks
	Peers   *rpc.Peers
	Tasks   *tasks.Tasks
	Log     *slog.Logger
	Uptime  func() time.Duration
	Local   *Reader
	Greeter Greeter
	State   *metadata.State
}

// Greeter exchanges hello messages with a node, and thereby records a reading of its clock.
type Greeter interface {
	GreetNode(ctx context.Context, node string)
}

// Handlers returns the RPC handlers of this package by method name.
func (m *Monitor) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{"clock": rpc.JSON(func(struct{}) (Report, error) { return m.Local.Read(), nil })}
}

func (m *Monitor) readLocal() {
	start := m.Uptime() // take the uptime first: reading the clocks may take seconds on a busy machine
	m.Clocks.Record(m.Peers.Self, m.Local.Read(), start)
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
			m.Greeter.GreetNode(ctx, node)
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
	for name, at := range m.Local.groupTimes {
		lag := time.UnixMilli(now).Sub(at)
		if !known || lag <= MaxSkew {
			continue
		}
		if _, err := m.SetTime(name); err == nil {
			m.Log.Info("advanced the cluster wall time to match most nodes", "group", name, "by", lag)
		}
	}
}

// SetTime sets a group's wall time to the time that most nodes agree on, and returns the adjustment.
func (m *Monitor) SetTime(name string) (by time.Duration, err error) {
	table := m.Peers.Commands
	if name == placement.System {
		table = m.Peers.System
	}
	replies, err := m.State.Run(m.Tasks.Ctx, name, []command.Call{table.Call(fsm.SetTime)})
	if err != nil {
		return 0, err
	}
	return time.Duration(replies[0].Int) * time.Millisecond, nil
}
