package node

import (
	"context"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/observe/audit"
	"phonond/cluster/internal/observe/history"
	"phonond/cluster/internal/observe/metrics"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
)

// telemetry records what a node does, for operators.
type telemetry struct {
	metrics *metrics.Metrics
	sampler *history.Sampler
	archive *history.Archive
	audit   *audit.Trail
}

func (n *Node) newTelemetry() *telemetry {
	sampler := history.NewSampler(history.Source{
		Server: &n.late.server,
		Groups: n.groups,
		Memory: n.memory,
		Disk:   n.dir.disk,
		Mirror: n.groups,
		Survey: n.survey,
		State:  n.state,
	}, n.cfg.Uptime)
	return &telemetry{
		metrics: n.newMetrics(),
		sampler: sampler,
		archive: &history.Archive{Fetch: n.fetchHistories},
		audit:   &audit.Trail{Log: n.log, History: &sampler.Recorder},
	}
}

func (n *Node) newMetrics() *metrics.Metrics {
	return metrics.New(metrics.Source{
		Node:         n.ID(),
		Region:       n.cfg.Config.Region,
		Version:      n.cfg.Version,
		Ctx:          n.tasks.Ctx,
		Server:       &n.late.server,
		State:        n.state,
		Groups:       n.groups,
		Gate:         n.restoreGate,
		Fencing:      &n.fencing,
		Probes:       n.probes,
		Links:        n.links,
		Mirror:       n.groups,
		Disk:         n.dir.disk,
		Memory:       n.memory,
		Certificates: n.credentials,
		Clocks:       n.clocks,
		Locks:        n.locks,
		LocalReads:   n.localReads,
		Broker:       n.broker,
		DroppedLogs:  n.cfg.DroppedLogLines,
	})
}

// fetchHistories returns the history after a Unix time of each node that responds.
func (n *Node) fetchHistories(after int64) map[string]history.History {
	if !n.groups.Running() { // the other nodes are not known yet
		return nil
	}
	return rpc.CallAllJSON[history.History](n.peers, "history", after)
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
