package sim

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/test/clustertest"
	"phonond/cluster/test/sim/aggregation"
	"phonond/cluster/test/sim/generator"
	"phonond/cluster/test/sim/messages"
	"phonond/cluster/test/sim/owners"
	"phonond/cluster/test/sim/witness"
	"phonond/cluster/test/simdisk"
	"phonond/cluster/test/simnet"
	"phonond/redisproto/feature"
	"phonond/scripts/harness/replay"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// The time limits of a run.
const (
	// answerWithin is the longest a call may take: the request timeout plus time for the reply.
	answerWithin = 13 * time.Second
	// availableWithin is the time after the last fault within which every node must serve every group. A hung
	// disk is detected after 10 s, the supervisor waits before a restart, and raft retries an unreachable
	// replica every 10 s.
	availableWithin = 60 * time.Second
	// coolDown is how long clients keep running after the cluster has healed, so that all locks expire.
	coolDown = 8 * time.Second
	// stableAfter is how long into the cool-down a request may still be rejected: a leader learns of other
	// nodes' disk space only once a second.
	stableAfter = 2 * time.Second
	// lockGrace is how late a lock may expire in the cool-down, because leadership may still return to the home
	// region.
	lockGrace = 3 * time.Second
	// wakeWithin is how long, in the cool-down, a blocked client may wait for an available element, and a
	// disconnected client may still be given one.
	wakeWithin = 2 * time.Second
	// leaderReturnTrips is the number of inter-region round trips added to wakeWithin, because leadership may
	// still return to the home region. With leases, the transfer first waits for half an election timeout.
	leaderReturnTrips = 10
	// subSessionTrips is the number of extra inter-region round trips allowed for a session's first lock in
	// another group, which takes at least seven.
	subSessionTrips = 10
	// requeueWithin is how long it may take to requeue elements that were in flight to clients that
	// disconnected at the end.
	requeueWithin = 3 * time.Second
	// replyTimeout is how long a client waits for a reply before it closes the connection.
	replyTimeout = 15 * time.Second
	// readyWithin is the timeout of a readiness check, for which a node contacts every group, some in other
	// regions.
	readyWithin = 15 * time.Second
	// backOff is how long a supervisor waits before it restarts a node.
	backOff = time.Second
)

// maxSteps stops the workload's endless scripts within a few milliseconds.
const maxSteps = 100_000

// run is one simulation: a cluster, its clients and its faults.
type run struct {
	t             *testing.T
	plan          plan
	seed          uint64
	cluster       *clustertest.Cluster
	nodes         map[string]*node
	nemesis       *nemesis
	monitor       *monitor
	suite         *suite.Suite
	recoveries    []history.Recovery
	onSeed        atomic.Pointer[func(node string)] // is called once, when a node has the state that a group is recovered from
	healed        time.Duration                     // when every node served every group again
	duration      time.Duration                     // when the run ended
	stacks        string                            // all goroutine stacks, if the cluster did not recover in time
	recovery      time.Duration
	wiping        sync.Mutex // held until a node that lost its disk has all its replicas again
	straggling    sync.Mutex // held while a fault keeps a node behind: see [straggling]
	restoring     sync.Mutex // held during a restoreScenario
	settingClocks sync.Mutex // held during the fault "clock-set"
	wallOffsets   wallOffsets
	upgrade       upgrade
	localReads    int // lower bound on reads served by a local replica; see countLocalReads

	aggregates     *aggregation.Workload
	aggregated     int              // see [aggregatedEvents]
	guardedUpdates int              // see [guardedUpdates]
	liveTotals     int              // see [liveTotals]
	owners         *owners.Workload // nil unless [run.runsOwners]

	messages         *messages.History
	requiredMessages int // see [requiredMessages]

	echoes  chan []string // see [run.offerEcho]
	witness *witness.Witness
	keep    []string        // see [Options]
	bursts  tasks.Broadcast // wakes the clients when a burst starts
	// triggered is the node whose event has started a fault, until that fault has chosen its target.
	triggered atomic.Pointer[string]
	quiet     atomic.Bool // true between episodes, while operators finish their procedures

	mu       sync.Mutex
	history  strings.Builder
	parts    []string
	burstEnd time.Time
	paused   time.Duration // the sum of all pauses

	clientsCtx  context.Context // cancelled when the clients must stop
	stopClients context.CancelFunc
	ending      atomic.Bool // set when nodes must not be restarted any more
	restarting  sync.WaitGroup
}

// fixedDir creates a directory in the run's own TMPDIR. Its name is not random, because it appears in the trace.
func fixedDir(t *testing.T, name string) string {
	dir := filepath.Join(os.TempDir(), name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func newRun(t *testing.T, o Options, p plan) *run {
	r := &run{
		t:           t,
		plan:        p,
		echoes:      make(chan []string),
		seed:        o.Seed,
		keep:        o.Keep,
		nodes:       map[string]*node{},
		monitor:     newMonitor(p.repairAfter),
		wallOffsets: wallOffsets{own: map[string]time.Duration{}},
	}
	r.clientsCtx, r.stopClients = context.WithCancel(context.Background())
	start := time.Now()
	r.monitor.now = func() time.Duration { return time.Since(start) }
	r.cluster = clustertest.NewIn(t, fixedDir(t, "nodes"), p.regions...)
	r.cluster.Goal = p.goal
	r.cluster.LeaderReturnDelay = p.leaderReturnDelay
	r.cluster.ReplyLimits = p.replyLimits
	r.cluster.ProposerIdle = p.proposerIdle
	r.cluster.Configure = func(c *config.Config) {
		clustertest.Trusted(c)
		c.DefaultPlacement = p.keys
		c.Reads = p.reads
		c.RepairAfter = p.repairAfter
		for _, prefix := range p.everywhere {
			c.PlacementRules = append(c.PlacementRules, config.Rule{Prefix: prefix, Region: placement.Everywhere})
		}
		c.Scripts.Steps = maxSteps
		c.MaxStaleness = suite.MaxStaleness
		c.MaxMemory = 1 << 30
	}
	r.cluster.Instrument, r.cluster.Migration = r.instrument, func(l *migration.Limits) { *l = p.migration }
	r.cluster.Storage = func(name, group string) (*storage.Storage, error) {
		return r.nodes[name].disk.Storage(group)
	}
	r.cluster.Space = func(name string) (uint64, uint64, error) { return r.nodes[name].space() }
	r.cluster.Fatal = r.onFatal
	dir := fixedDir(t, "disks")
	for i, name := range r.cluster.Names() {
		at := filepath.Join(dir, name)
		if err := os.Mkdir(at, 0o700); err != nil {
			t.Fatal(err)
		}
		d := simdisk.New(at, p.store, suite.Rand(o.Seed, "disk "+name))
		d.Slow(0, p.syncTime)
		r.cluster.SetMemory(name, 1) // the real heap differs from run to run
		d.Observe(r.monitor.disk(name))
		r.cluster.SetDrift(name, suite.Rand(o.Seed, "pace "+name).Int64N(10_000)) // clocks drift by up to 1 %
		r.nodes[name] = &node{
			name:         name,
			process:      uint8(i + 1),
			syncTime:     p.syncTime,
			disk:         d,
			mu:           make(lock, 1),
			activeFaults: map[fatalReason]int{},
			allowed:      map[fatalReason]bool{},
		}
	}
	if r.has("upgrade-hold") {
		r.cluster.Level = p.firstLevel
	}
	r.nemesis, r.suite, r.witness = newNemesis(r), r.newSuite(), r.newWitness()
	r.aggregates = aggregation.New(r.monitor.now, r.monitor.violation)
	r.messages = &messages.History{Now: r.monitor.now, Violation: r.monitor.violation, OldSnapshots: r.has("upgrade-hold")}
	return r
}

// record adds an event to the history.
func (r *run) record(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintln(&r.history, r.monitor.now(), fmt.Sprintf(format, args...))
}

// includes reports whether a fault or client is to run: see [Options.Keep].
func (r *run) includes(kind string, number int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	part := fmt.Sprint(kind, number)
	if len(r.keep) > 0 && !slices.Contains(r.keep, part) {
		return false
	}
	r.parts = append(r.parts, part)
	return true
}

// simulate starts the cluster, injects the faults, performs the final reads and stops the cluster.
func (r *run) simulate() {
	r.resetNetwork()
	for _, name := range r.cluster.Names() {
		r.start(name)
	}
	r.cluster.WaitReady(r.cluster.Names()...)
	if r.has("upgrade-hold") {
		r.holdUpgrade()
	}
	if r.upgrade.held.Load() {
		r.nemesis.all.Go(r.finishUpgrade)
	} else {
		r.waitLevel()
	}
	var watching, clients sync.WaitGroup
	stopMonitor := make(chan struct{})
	watching.Go(func() { r.monitor.poll(r.cluster, stopMonitor) })
	var checkMessages func()
	if !r.runs(commandsWorkload) {
		checkMessages = r.startMessages(&clients)
	}
	r.startClients(&clients)
	restoreAllowances := r.shrinkAllowances()
	r.nemesis.run()
	restoreAllowances()
	r.heal()
	r.healed = r.monitor.now()
	if !r.runs(commandsWorkload) {
		time.Sleep(coolDown)
	}
	r.stopClients()
	clients.Wait()
	r.checkOwners()
	r.finishMigration()
	if !r.runs(commandsWorkload) {
		time.Sleep(requeueWithin)
		if err := r.suite.FinalReads(1); err != nil {
			r.monitor.violation("%v", err)
		}
		checkMessages()
		r.finalHandoff()
	}
	if r.runs(aggregatesWorkload) {
		r.checkAggregates()
	}
	r.checkRepliesReturned()
	for _, n := range r.nodes { // so little that the scripts below would wait for ever if earlier ones still held room
		n.room.Store(&room{bytes: 1 << 10, reserve: 1})
	}
	for _, tag := range generator.Tags { // no fault has left the leaders unable to run scripts
		r.until(func() error {
			return r.expect(r.cluster.Names()[0], [][]string{{"EVAL", "return redis.call('set', KEYS[1], 1)", "1", tag}}, "OK")
		})
	}
	r.cluster.CheckDigests()
	close(stopMonitor)
	watching.Wait()
	r.duration = r.monitor.now()
	r.end()
}

// finishMigration checks that no fault has stalled a migration for good.
func (r *run) finishMigration() {
	operator := r.operator(r.cluster.Names()[0])
	for end := time.Now().Add(recoveredWithin); operator.NoMigration() != nil; time.Sleep(time.Second) {
		_, _ = operator("PHONON.PLACE", "RATE", "unlimited") // if that fails, the next round repeats it
		if time.Now().After(end) {
			status, _ := operator("PHONON.STATUS")
			r.monitor.violation("the migration does not get on: %v", status.Field("warnings"))
		}
	}
}

// resetNetwork sets the baseline latencies and noise of the network.
func (r *run) resetNetwork() {
	net, rng := r.cluster.Net, suite.Rand(r.seed, "climate")
	for i, a := range r.plan.regions {
		for _, b := range r.plan.regions[:i] {
			net.Latency(a.Name, b.Name, time.Duration((0.5+rng.Float64())*float64(r.plan.interRegionRTT)))
		}
		net.Latency(a.Name, a.Name, r.plan.intraRegionRTT)
	}
	net.SetNoise(r.noise())
}

// noise returns the baseline jitter, loss and duplication.
func (r *run) noise() simnet.Noise {
	return simnet.Noise{
		Rand:      suite.Rand(r.seed, "weather"),
		Jitter:    r.plan.intraRegionRTT + time.Millisecond,
		Loss:      0.01,
		Duplicate: 0.01,
	}
}

// heal ends all faults and waits until every node serves every group. That may take availableWithin.
func (r *run) heal() {
	start := time.Now()
	r.resetNetwork()
	r.cluster.Net.HealAll()
	for _, n := range r.nodes {
		n.healDisk()
		r.start(n.name)
	}
	for missing := r.allReady(); missing != nil; missing = r.allReady() {
		if time.Since(start) > availableWithin {
			b := make([]byte, 16<<20)
			r.stacks = string(b[:runtime.Stack(b, true)])
			r.monitor.violation("the cluster has not recovered %v after the last fault: %v", availableWithin, missing)
		}
		time.Sleep(50 * time.Millisecond)
	}
	r.recovery = time.Since(start)
}

// waitLevel waits until the cluster has reached this release's feature level.
func (r *run) waitLevel() {
	client := r.cluster.Client(r.cluster.Names()[0])
	defer client.Close()
	r.cluster.Wait("all nodes support the newest features", func() bool {
		return client.Do("PHONON.STATUS").Field("features").Int == feature.Highest
	})
}

// allReady returns nil if every node is running and serves every group.
func (r *run) allReady() error {
	for _, name := range r.cluster.Names() {
		if err := r.ready(name); err != nil {
			return err
		}
	}
	return nil
}

// ready returns nil if a node is running and serves every group.
func (r *run) ready(name string) error {
	n := r.nodes[name]
	n.mu.Lock()
	running := r.cluster.Node(name)
	n.mu.Unlock()
	if running == nil {
		return fmt.Errorf("node %s is not running", name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	if err := running.Ready(ctx); err != nil {
		return fmt.Errorf("node %s: %w", name, err)
	}
	return nil
}

// end stops the cluster. The disks are closed at the end of the bubble, when the nodes' goroutines are gone.
func (r *run) end() {
	r.ending.Store(true)
	r.restarting.Wait()
	for _, name := range r.cluster.Names() {
		r.halt(name, "end", func(*node) {}) // Close stops them together
	}
	r.t.Cleanup(func() {
		for _, n := range r.nodes {
			if err := n.disk.Close(); err != nil {
				r.t.Error(err)
			}
		}
	})
	r.cluster.Close()
}

// start starts a node, unless it is running or must stay down.
func (r *run) start(name string) {
	n := r.nodes[name]
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.up || n.down.Load() > 0 || r.ending.Load() {
		return
	}
	n.up = true
	n.dying.Store(false)
	n.disk.PowerOn()
	maps.DeleteFunc(n.allowed, func(why fatalReason, _ bool) bool { return n.activeFaults[why] == 0 })
	r.event("start", name)
	defer replay.Enter(replay.Enter(n.process))
	if err := r.cluster.TryStart(name); err != nil {
		r.monitor.violation("start node %s: %v", name, err)
	}
}

// halt ends a node's process with the given function, unless the node is not running.
func (r *run) halt(name, event string, end func(*node)) {
	n := r.nodes[name]
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.up {
		n.up = false
		r.event(event, name)
		end(n)
	}
}

// crash stops a node as a power failure does.
func (r *run) crash(name string) {
	r.halt(name, "crash", func(n *node) {
		n.endStalls()
		n.disk.Crash()
		r.cluster.Crash(name)
	})
}

// killTimeout is how long after SIGTERM a process exits even if its shutdown hangs.
const killTimeout = 9500 * time.Millisecond

// stop stops a node as SIGTERM does.
func (r *run) stop(name string) {
	r.halt(name, "terminate", func(n *node) {
		n.endStalls()
		defer time.AfterFunc(killTimeout, n.disk.Crash).Stop()
		r.cluster.Stop(name)
		n.disk.Crash()
	})
}

// keepDown stops nodes with the given function, and starts them again after d.
func (r *run) keepDown(names []string, end func(name string), d time.Duration) {
	r.hold(names)
	r.endAll(names, end)
	r.nemesis.pause(d)
	r.release(names)
}

// endAll stops nodes at the same time.
func (r *run) endAll(names []string, end func(name string)) {
	var ending sync.WaitGroup
	for _, name := range names {
		ending.Go(func() { end(name) })
	}
	ending.Wait()
}

// hold prevents restarts of the named nodes until a matching call of release.
func (r *run) hold(names []string) {
	for _, name := range names {
		r.nodes[name].down.Add(1)
	}
}

func (r *run) release(names []string) {
	for _, name := range names {
		r.nodes[name].down.Add(-1)
		r.start(name)
	}
}

// wipe replaces the disk of a stopped node by an empty one.
func (r *run) wipe(name string) {
	r.event("wipe", name)
	r.monitor.diskLost(name)
	r.cluster.Wipe(name)
	if err := r.nodes[name].disk.Wipe(); err != nil {
		r.t.Error(err)
	}
}

// onFatal is called where a real process would exit with a fatal error. Here its goroutines keep running for a
// while, so they lose access to disk and network.
func (r *run) onFatal(name string, err error) {
	n := r.nodes[name]
	if n.dying.Swap(true) {
		return // the node's later fatal errors are consequences of its first
	}
	if strings.Contains(err.Error(), string(hasLeft)) { // it counts for no quorum, even while it is still a voter
		r.monitor.diskLost(name)
	}
	n.disk.Crash()
	r.cluster.Net.Crash(name)
	r.restarting.Go(func() {
		replay.Enter(0)
		n.mu.Lock()
		expected, up := n.mayExit(err), n.up
		n.mu.Unlock()
		if !up {
			return // the node was being stopped anyway
		}
		if !expected {
			r.monitor.violation("unexpected fatal error on node %s: %v", name, err)
		}
		r.crash(name)
		time.Sleep(backOff)
		r.start(name)
	})
}
