package history

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto"
	"phonond/redisproto/stats"
)

// microsPerMilli converts milliseconds to microseconds, the unit of durations in a sample.
const microsPerMilli = 1000

// Source provides a node's values for the history. Only Survey may block.
type Source struct {
	Server *late.Value[*redisproto.Server]
	Groups group.Local
	Memory *health.Memory
	Disk   *storage.SpaceMonitor
	Mirror Mirror
	Survey *health.Survey
	State  *metadata.State
}

// Mirror reports the progress of the mirror to Redis, by group. The list is empty without a mirror.
type Mirror interface {
	MirrorStatus() []mirrortoredis.Status
}

// Sampler periodically samples a node into a [Recorder]. Latencies, ages and mirror-lag are in µs, sizes in bytes,
// and cpu in hundredths of a percent.
type Sampler struct {
	Source
	Recorder

	mu      sync.Mutex
	commits map[string]*Percentiles // commit latencies, by group
	syncs   map[string]*Percentiles

	cpu     time.Duration // the CPU time at the previous sample
	calls   []int64       // the command latency histogram at the previous sample
	waits   map[string]lockstats.Histogram
	entries map[string]int64
	elected map[string]int64
}

// NewSampler returns a sampler. Call [Sampler.Run] to start it.
func NewSampler(s Source, uptime func() time.Duration) *Sampler {
	return &Sampler{
		Source:   s,
		Recorder: Recorder{Uptime: uptime},
		commits:  map[string]*Percentiles{},
		syncs:    map[string]*Percentiles{},
	}
}

// Timers returns the observers of a group's commit latency and log sync latency.
func (s *Sampler) Timers(name string) (commits, syncs *Percentiles) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.commits[name] == nil {
		s.commits[name] = new(Percentiles)
		s.syncs[name] = new(Percentiles)
	}
	return s.commits[name], s.syncs[name]
}

// Run samples until ctx is done.
func (s *Sampler) Run(ctx context.Context) {
	s.waits = map[string]lockstats.Histogram{}
	s.entries = map[string]int64{}
	s.elected = map[string]int64{}
	s.AddEvent(Event{At: time.Now().UnixMilli(), What: "the node has started"})
	s.takeSample() // sets the baseline for the first deltas
	last := s.Uptime() / SampleInterval
	for now := range tasks.Ticks(ctx, time.Second) {
		s.recordElections(now)
		if slot := s.Uptime() / SampleInterval; slot != last {
			last = slot
			s.Record(now, s.takeSample())
		}
	}
}

// recordElections records an event for each group that has elected this node since the last call.
func (s *Sampler) recordElections(now time.Time) {
	for name, g := range s.Groups.All() {
		elected, term := g.Elections()
		if elected > s.elected[name] {
			s.AddEvent(Event{
				At:    now.UnixMilli(),
				Group: name,
				What:  fmt.Sprintf("the node became leader of group %s in term %d", name, term),
			})
		}
		s.elected[name] = elected
	}
}

// takeSample returns a sample that covers the time since the last call, and advances the baselines.
func (s *Sampler) takeSample() map[Name]int64 {
	v := s.takeResources()
	if server := s.Server.Get(); server != nil {
		s.sampleServer(v, server)
	}
	for name, g := range s.Groups.All() {
		s.sampleGroup(v, name, g)
	}
	for _, m := range s.Mirror.MirrorStatus() {
		if m.Role == "writer" {
			v[Name{What: "mirror-lag", Group: m.Group}] = m.LagMs * microsPerMilli
		}
	}
	return v
}

// sampleServer adds the rate and latency of commands, and the number of clients, to v.
func (s *Sampler) sampleServer(v map[Name]int64, server *redisproto.Server) {
	calls := server.Meter().LatencyHistogram()
	since := make([]int64, len(calls))
	total := int64(0)
	for i, n := range calls {
		if i < len(s.calls) {
			since[i] = max(n-s.calls[i], 0) // CONFIG RESETSTAT resets the counters
		}
		total += since[i]
	}
	s.calls = calls
	top := func(i int) int64 { return stats.BucketBound(i).Microseconds() }
	v[Name{What: "commands"}] = total / stepSeconds
	v[Name{What: "command-p50"}] = percentile(since, top, 50)
	v[Name{What: "command-p99"}] = percentile(since, top, 99)
	v[Name{What: "clients"}] = int64(server.ClientCount())
}

// sampleGroup adds the values of a local replica to v. A follower has only the latency of its disk.
func (s *Sampler) sampleGroup(v map[Name]int64, name string, g *group.Group) {
	set := func(what string, value int64) { v[Name{What: what, Group: name}] = value }

	commits, syncs := s.Timers(name)
	_, _, syncP99 := syncs.Take()
	_, _, commitP99 := commits.Take()
	entries := g.Entries()
	newEntries := max(entries-s.entries[name], 0)
	s.entries[name] = entries

	set("sync-p99", syncP99)
	if !g.IsLeader() {
		return
	}

	counts, sessions := g.Counts()
	set("commits", newEntries/stepSeconds)
	set("commit-p99", commitP99)
	set("sessions", int64(sessions))
	set("waiting", int64(g.Waiters()))
	set("locks", int64(counts.Locks))
	set("lock-waiters", int64(counts.Waiters))
	set("references", int64(counts.References))
	set("completions", int64(counts.Completions))
	set("dead-letters", int64(counts.DeadLetters))
	set("failing", int64(counts.Failing))
	set("oldest-record", counts.OldestRecord*microsPerMilli)
	set("oldest-completion", counts.OldestCompletion*microsPerMilli)
	set("lock-wait-p99", s.takeLockWait(name, g.LockStats().Wait))
}

// takeResources samples the node's CPU, memory and disk. It omits what is unknown or unlimited.
func (s *Sampler) takeResources() map[Name]int64 {
	v := map[Name]int64{{What: "memory"}: s.Memory.Used().Heap}
	if limit := s.Memory.Limit.Load(); limit > 0 {
		v[Name{What: "memory-limit"}] = limit
	}
	if size := s.Disk.Size(); size > 0 {
		v[Name{What: "disk-free"}] = int64(s.Disk.Space().Free)
		v[Name{What: "disk-size"}] = size
	}
	if s.Memory.Measure != nil { // simulated nodes share a process, and must not send figures that differ in a replay
		return v
	}
	if p := health.ReadProcess(); p.Resident > 0 {
		cores := int64(runtime.GOMAXPROCS(0))
		used := p.System + p.User - s.cpu
		s.cpu += used
		// In hundredths of a percent of all cores.
		v[Name{What: "cpu"}] = int64(used) / cores / int64(SampleInterval/10_000)
		v[Name{What: "cores"}] = cores
		v[Name{What: "memory-resident"}] = p.Resident
	}
	return v
}

// takeLockWait returns the p99 lock wait time since the last call, in µs.
func (s *Sampler) takeLockWait(name string, now lockstats.Histogram) int64 {
	since := make([]int64, len(now.Counts))
	last := s.waits[name]
	for i, n := range now.Counts {
		since[i] = n - last.Counts[i]
	}
	s.waits[name] = now
	bounds := lockstats.HistogramBounds()
	return percentile(since, func(i int) int64 { return bounds[min(i, len(bounds)-1)].Microseconds() }, 99)
}
