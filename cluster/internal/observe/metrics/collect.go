package metrics

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/transport"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/stats"
)

// collector reads a Source on each scrape.
type collector struct{ Source }

// Describe implements [prometheus.Collector]. It omits the histograms that are registered separately.
func (c collector) Describe(to chan<- *prometheus.Desc) {
	for _, r := range definitions {
		if r != logWrite && r != apply && r != commit {
			to <- r.desc
		}
	}
}

// Collect implements [prometheus.Collector].
func (c collector) Collect(to chan<- prometheus.Metric) {
	out := sink(to)
	out.set(info, 1, c.Node, c.Region, c.Version)
	if s := c.State.Load(); s != nil && s.ID != "" {
		out.set(clusterInfo, 1, fmt.Sprintf("%s/%.8s", s.Name, s.ID))
	}
	out.set(ready, boolValue(c.Probes.Ready(c.Ctx, "") == nil))
	out.set(serve, boolValue(c.Probes.Serving(c.Ctx, "") == nil))
	closed := c.Gate.Err()
	out.set(restoring, boolValue(c.restoring()))
	if server := c.Server.Get(); server != nil {
		out.server(server)
	}

	var tally lockstats.Stats
	for name, g := range c.Groups.All() {
		out.group(name, g, c.State.Load(), closed)
		tally.Add(g.LockStats())
	}
	out.locks(&tally)
	out.links(c.Links.FailedLinks())
	if n, ok := c.Locks.CountDeadlocks(c.Ctx); ok {
		out.set(deadlocks, float64(n))
	}

	for _, m := range c.Mirror.MirrorStatus() {
		out.set(mirrorLag, float64(m.LagMs)/1000, m.Group)
		out.set(mirrorWaiting, float64(m.Waiting), m.Group)
		out.set(mirrorOK, boolValue(m.State == mirrortoredis.OK), m.Group)
	}
	space := c.Disk.Space()
	watched := c.Disk.Enabled()
	out.set(diskSlow, boolValue(space.Slow))
	if watched {
		out.set(diskFree, float64(space.Free))
		out.set(diskLevel, float64(space.Level))
	}
	if c.DroppedLogs != nil {
		out.set(logDropped, float64(c.DroppedLogs()))
	}

	used, limit := c.Memory.Usage()
	out.set(memoryUsed, float64(used))
	out.set(memoryLimit, float64(limit))
	out.set(memoryFull, boolValue(c.Memory.Full()))
	for use, end := range c.Certificates.Expiry() {
		out.set(certificates, unix(end), use)
	}
	out.set(backupTime, unix(metadata.LastBackup(c.State.Load())))
	out.set(backupsLocal, boolValue(metadata.BackupsStayLocal(c.State.Load())))
	out.clocks(c.Node, c.Clocks.Comparison())
	near, ages := c.LocalReads.Answered()
	out.set(localReads, float64(near))
	out.set(localReadStaleness, ages.Seconds())
	out.set(readsEverywhere, float64(c.LocalReads.AnsweredLatest()))
	out.set(fencing, float64(c.Fencing.Load()))
	out.set(messagesLost, float64(c.Broker.MessagesLost()))
	out.set(eventsDropped, float64(c.Broker.EventsDropped()))
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// unix converts t to Unix seconds, and the zero time to 0.
func unix(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return float64(t.UnixMilli()) / 1000
}

// sink receives the metrics of one scrape.
type sink chan<- prometheus.Metric

func (s sink) set(r *Definition, value float64, labels ...string) {
	kind := prometheus.GaugeValue
	if r.Kind == "counter" {
		kind = prometheus.CounterValue
	}
	s <- prometheus.MustNewConstMetric(r.desc, kind, value, labels...)
}

// histogram sends a histogram. counts has one more element than bounds, for the values above the last bound.
func (s sink) histogram(r *Definition, sum time.Duration, bounds []time.Duration, counts []int64, labels ...string) {
	total := uint64(0)
	below := make(map[float64]uint64, len(bounds))
	for i, n := range counts {
		total += uint64(n)
		if i < len(bounds) {
			below[bounds[i].Seconds()] = total
		}
	}
	s <- prometheus.MustNewConstHistogram(r.desc, total, sum.Seconds(), below, labels...)
}

func (s sink) server(server *redisproto.Server) {
	bounds := stats.CoarseBounds()
	for _, c := range server.Meter().Commands() {
		s.set(commands, float64(c.Calls-c.Failed), c.Name, "ok")
		s.set(commands, float64(c.Failed), c.Name, "failed")
		s.set(commands, float64(c.Rejected), c.Name, "rejected")
		s.histogram(commandDuration, c.Took, bounds, c.Coarse(), c.Name)
	}

	for kind, n := range server.Meter().Errors() {
		s.set(errorReplies, float64(n), kind)
	}
	n := server.Stats()
	s.set(keyReads, float64(n.KeyspaceHits.Load()), "hit")
	s.set(keyReads, float64(n.KeyspaceMisses.Load()), "miss")
	s.set(clients, float64(server.ClientCount()))
	s.set(clientsMax, float64(server.MaxClients()))
	s.set(clientsBlocked, float64(server.Blocked()))
	s.set(clientBuffers, float64(server.ClientBuffers()))
	s.set(connections, float64(n.Connections.Load()), "accepted")
	s.set(connections, float64(n.Rejected.Load()), "refused")
	s.set(connections, float64(n.Untrusted.Load()), "untrusted")
	for limit, count := range map[string]int64{
		"idle_timeout":  n.IdleTimeouts.Load(),
		"write_timeout": n.WriteTimeouts.Load(),
		"output_buffer": n.OutputLimit.Load(),
		"max_buffers":   n.Evicted.Load(),
		"protocol":      n.ProtocolErrors.Load(),
		"outage":        n.Outages.Load(),
	} {
		s.set(disconnected, float64(count), limit)
	}
	s.set(received, float64(n.InputBytes.Load()))
	s.set(sent, float64(n.OutputBytes.Load()))
	s.set(authFailures, float64(n.AuthFailures.Load()))
}

// group sends the metrics of a local replica. closed is non-nil while a restore shuts clients out.
func (s sink) group(name string, g *group.Group, state *system.State, closed error) {
	v := g.Status()
	s.set(leads, boolValue(v.Serving), name)
	s.set(hasLeader, boolValue(v.Leader != ""), name)
	s.set(elected, float64(v.Elected), name)
	s.set(diskWait, v.DiskWait.Seconds(), name)
	s.set(term, float64(v.Term), name)
	s.set(lastIndex, float64(v.LastLog), name)
	s.set(commitIndex, float64(v.Commit), name)
	s.set(appliedIndex, float64(v.Applied), name)
	if v.State != "leader" && v.LastContact >= 0 {
		s.set(leaderContact, v.LastContact.Seconds(), name)
	}

	for _, p := range g.Peers() {
		if p.Last > 0 || p.Filling {
			s.set(peerLag, float64(v.LastLog-min(p.Last, v.LastLog)), name, p.Node)
		}
		if p.Contact >= 0 {
			s.set(peerContact, p.Contact.Seconds(), name, p.Node)
		}
	}
	s.set(entries, float64(v.Entries), name)
	s.set(requests, float64(v.Requests), name)
	s.set(expired, float64(v.Reaped), name)
	s.set(dataBytes, float64(v.Bytes), name)
	s.set(snapshots, float64(v.Snapshots), name)
	s.set(snapshotBytes, float64(v.SnapshotBytes), name)
	s.set(snapshotTook, v.SnapshotTook.Seconds(), name)
	if v.Serving {
		evaluated := health.EvaluateAtLeader(&v)
		evaluated.RejectAll(closed)
		s.health(evaluated, state)
		s.set(lockWaiters, float64(v.Waiting), name)
		s.set(sessions, float64(g.Sessions()), name)
		c, _ := g.Counts()
		s.set(locks, float64(c.Locks), name)
		s.set(longestLock, float64(c.Longest)/1000, name)
		s.set(references, float64(c.References), name)
		s.set(completions, float64(c.Completions), name)
		s.set(oldestRecord, float64(c.OldestRecord)/1000, name)
		s.set(oldestCompletion, float64(c.OldestCompletion)/1000, name)
		s.set(failingResources, float64(c.Failing), name)
		s.set(deadLetters, float64(c.DeadLetters), name)
	}
}

func (s sink) health(g health.Group, state *system.State) {
	s.set(writable, boolValue(g.Writable), g.Name)
	if g.Voters > 2 {
		s.set(spare, float64(g.Spare), g.Name)
	}
	if !health.CanMeetGoal(state) {
		return
	}
	survival := g.Survival(state, health.Network{}) // a scrape asks no other node about its links
	s.set(goalMet, boolValue(survival.Met), g.Name)
	for _, node := range survival.FatalNodes {
		s.set(fatalFailure, 1, g.Name, "node "+node)
	}
	for _, region := range survival.FatalRegions {
		s.set(fatalFailure, 1, g.Name, "region "+region)
	}
	if survival.SoleRegion != "" {
		s.set(fatalFailure, 1, g.Name, "region "+survival.SoleRegion)
	}
}

func (s sink) links(failed []transport.FailedLink) {
	for _, l := range failed {
		drops := "all"
		if l.DropsLarge {
			drops = "large"
		}
		s.set(linkDown, l.For.Seconds(), l.Peer, l.Via, drops)
	}
}

func (s sink) clocks(node string, f *clocksync.Comparison) {
	for _, c := range f.Clocks {
		if c.Node == node {
			s.set(clockAhead, c.Ahead.Seconds())
		}
	}
	for _, g := range f.Groups {
		if g.Leader == node && f.Agreed {
			s.set(timeAhead, g.Ahead.Seconds(), g.Name)
		}
	}
}

func (s sink) locks(t *lockstats.Stats) {
	s.set(lockGrants, float64(t.Granted))
	s.set(lockWaits, float64(t.Contended))
	s.set(lockEnds, float64(t.Released), "released")
	s.set(lockEnds, float64(t.Expired), "expired")
	s.set(lockEnds, float64(t.Forced), "forced")
	s.set(sessionsEnded, float64(t.Ended))
	s.histogram(lockWait, t.Wait.Sum, lockstats.HistogramBounds(), t.Wait.Counts[:])
	s.histogram(lockHold, t.Hold.Sum, lockstats.HistogramBounds(), t.Hold.Counts[:])
}
