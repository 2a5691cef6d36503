package node

import (
	"context"
	"slices"
	"time"

	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/observe/audit"
	"phonond/cluster/internal/observe/history"
	"phonond/cluster/internal/observe/metrics"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/redisproto/feature"
)

// telemetry records what a node does, for operators.
type telemetry struct {
	metrics *metrics.Metrics
	sampler *history.Sampler
	archive history.Archive
	audit   audit.Trail
}

func (t *telemetry) start(tasks *tasks.Tasks) {
	for _, run := range []func(context.Context){t.sampler.Run, t.sampler.Watch, t.archive.Run, t.audit.Run} {
		tasks.Go(func() { run(tasks.Ctx) })
	}
}

// timers returns the observers of a group's write latency: the metrics, the history, and slow-disk detection.
func (t *telemetry) timers(name string, slowDisk group.Observer) group.Timers {
	timers := t.metrics.Timers(name)
	commits, syncs := t.sampler.Timers(name)
	timers.LogWrite = observers{timers.LogWrite, slowDisk, syncs}
	timers.Commit = observers{timers.Commit, commits}
	return timers
}

// observers fans each duration out to several observers.
type observers []group.Observer

func (o observers) Observe(seconds float64) {
	for _, one := range o {
		one.Observe(seconds)
	}
}

func (n *Node) wireTelemetry() {
	t, source := &n.telemetry, n.metricsSource()
	t.metrics = metrics.New(source)
	t.sampler = history.NewSampler(history.Source{
		Server:        n.clients.Server,
		Groups:        n.localGroups,
		Memory:        &n.memory,
		Disk:          n.disk,
		Mirrors:       source.Mirrors,
		Down:          n.downNodes,
		TracksRecords: source.TracksRecords,
	}, n.cfg.Uptime)
	t.archive.Fetch = func(after int64) map[string]history.History {
		if !n.isRunning() { // the other nodes are not known yet
			return nil
		}
		return rpc.CallAllJSON[history.History](n.peers, "history", after)
	}
	t.audit.Log = n.log
	t.audit.History = &t.sampler.Recorder
}

// metricsSource returns the accessors behind the metrics and INFO.
func (n *Node) metricsSource() metrics.Source {
	return metrics.Source{
		Node:    n.ID(),
		Region:  n.cfg.Config.Region,
		Version: n.cfg.Version,
		Serves:  func() error { return n.probes.Serving(n.tasks.Ctx, "") },
		Ready:   func() error { return n.ReadyNow(n.tasks.Ctx, "") },
		Gated:   n.backend.restoreGate.Err,
		Restoring: func() bool {
			s := n.state.Load()
			return s != nil && metadata.Restoring(s.Settings)
		},
		Server: n.clients.Server,
		Groups: n.localGroups,
		State:  n.state.Load,
		Links:  n.failedLinks,
		Mirrors: func() []mirrortoredis.Status {
			if n.isRunning() && n.replicas.Mirror != nil {
				return n.replicas.Mirror.Status()
			}
			return nil
		},
		Disk:            func() (status.Space, bool) { return n.disk.Space(), n.disk.Enabled() },
		Memory:          func() (used, limit int64) { return n.memory.Used().Heap, n.memory.Limit.Load() },
		MemoryFull:      n.memory.Full,
		Certificates:    func() map[string]time.Time { return n.credentials.Load().expiry() },
		Backup:          func() time.Time { return backup.LastBackup(n.state.Load()) },
		Clocks:          n.controllers.clock.Clocks.Comparison,
		Deadlocks:       n.countDeadlocks,
		TracksRecords:   func() bool { return n.state.Supports(feature.Jobs) },
		LocalReads:      n.backend.localReads.Answered,
		EverywhereReads: n.backend.localReads.AnsweredLatest,
		FencingRejects:  n.backend.fencing.Load,
		MessagesLost:    n.backend.broker.Lost.Load,
		EventsDropped:   n.backend.broker.Dropped.Load,
	}
}

// deadlockTimeout bounds how long a scrape waits for the groups' wait-for graphs.
const deadlockTimeout = time.Second

// countDeadlocks returns the number of deadlocks in the cluster. Only the system group's leader checks.
func (n *Node) countDeadlocks() (count int, ok bool) {
	if !n.isRunning() || !n.Leads(placement.System) {
		return 0, false
	}
	ctx, cancel := context.WithTimeout(n.tasks.Ctx, deadlockTimeout)
	defer cancel()
	cycles, errReply := n.commands.locks.Deadlocks(ctx)
	return len(cycles), !errReply.IsError()
}

// downNodes returns the nodes that are down. Only the system group's leader checks; ok is false on other nodes.
func (n *Node) downNodes() (nodes []string, ok bool) {
	if !n.Leads(placement.System) {
		return nil, false
	}
	groups := n.survey.Groups()
	return slices.DeleteFunc(n.state.Load().NodeIDs(), func(id string) bool { return !health.Down(groups, id) }), true
}
