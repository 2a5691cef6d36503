package sim

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/group"
	"phonond/cluster/placement"
	"phonond/cluster/storage"
	"phonond/fsm/system"
	"phonond/scripts/harness/clustertest"
	"phonond/scripts/harness/simdisk"
	"phonond/scripts/harness/simnet"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// The limits that a cluster has to keep.
const (
	// answerWithin is how long a call may take: the request timeout, and some time for the reply.
	answerWithin = 13 * time.Second
	// wholeWithin is how long it may take after the last fault until every node serves every group.
	// A hung disk is detected after 10 s, the supervisor waits before it restarts a node, and raft
	// tries a replica that was down every 10 s.
	wholeWithin = 60 * time.Second
	// calm is how long clients go on after that, so that all locks expire.
	calm = 8 * time.Second
	// wellAfter is how long after that a request may still be refused: a leader learns only once a
	// second how much disk space the other nodes have.
	wellAfter = 2 * time.Second
	// lockGrace is how much too late a lock may expire then, because the leader may still change
	// once, back to the home region.
	lockGrace = 3 * time.Second
	// notice is how long it may take then until a waiting client gets an element that is available,
	// and until a disconnected client gets none any more.
	notice = 2 * time.Second
	// homewardTrips is how many round trips between regions that may take longer, because the leader may still change once,
	// back to the home region. With leases, it first waits for half an election timeout.
	homewardTrips = 10
	// openingTrips is how many round trips between regions the first lock of a session may take longer:
	// it takes seven if nothing else happens.
	openingTrips = 10
	// putBack is how long it may take until elements are back in their list that were on the way to
	// clients that disconnected at the end.
	putBack = 3 * time.Second
	// patience is how long a client waits for a reply before it closes the connection.
	patience = 15 * time.Second
	// readyWithin is how long it may take to ask a node whether it is ready. The node asks every
	// group, some of them in other regions.
	readyWithin = 15 * time.Second
	// backOff is how long a supervisor waits before it restarts a node.
	backOff = time.Second
)

// maxSteps ends the endless scripts of the workload within some milliseconds.
const maxSteps = 100_000

// run is a cluster with its clients and faults.
type run struct {
	t          *testing.T
	plan       plan
	seed       uint64
	cluster    *clustertest.Cluster
	nodes      map[string]*node
	faults     *schedule
	watch      *watch
	suite      *suite.Suite
	splits     []history.Recovery
	healed     time.Duration // when all nodes served all groups again, since the start
	lived      time.Duration // when the run ended
	stacks     string        // the stacks of all goroutines, if that did not happen in time
	recovery   time.Duration
	wiping     sync.Mutex // held while a node has not got all its replicas after the loss of its disk
	restoring  sync.Mutex // held by the operator who restores keys
	timing     sync.Mutex // held by the one who sets the time of day
	walls      walls
	upgrade    upgrade
	localReads int // see countLocalReads

	ended      chan struct{} // closed when the clients have to stop
	ending     atomic.Bool   // true when no node may be started any more
	restarting sync.WaitGroup
}

func newRun(t *testing.T, o Options) *run {
	p, err := makePlan(o)
	if err != nil {
		t.Fatal(err)
	}
	r := &run{t: t, plan: p, seed: o.Seed, nodes: map[string]*node{}, watch: newWatch(), ended: make(chan struct{}), walls: walls{own: map[string]time.Duration{}}}
	start := time.Now()
	r.watch.now = func() time.Duration { return time.Since(start) }
	r.cluster = clustertest.New(t, p.regions...)
	r.cluster.Goal, r.cluster.LeaderReturnDelay = p.goal, p.settle
	r.cluster.Configure = func(c *config.Config) {
		c.DefaultPlacement, c.Reads = p.keys, p.reads
		if !r.has("upgrade-hold") || p.heldLevel >= system.FeatureRepair { // older nodes know no such rules
			for _, prefix := range p.everywhere {
				c.PlacementRules = append(c.PlacementRules, placement.Rule{Prefix: prefix, Region: placement.Everywhere})
			}
		}
		c.Scripts.Steps, c.MaxStaleness = maxSteps, suite.MaxStaleness
	}
	r.cluster.Limits = func(l *group.Limits) { *l = p.limits }
	r.cluster.Storage = func(name, group string) (*storage.Storage, error) { return r.nodes[name].disk.Storage(group) }
	r.cluster.Space = func(name string) (uint64, uint64, error) { return r.nodes[name].space() }
	r.cluster.Fatal = r.onFatal
	dir := o.Dir
	if dir == "" {
		dir = t.TempDir()
	}
	for _, name := range r.cluster.Names() {
		at := filepath.Join(dir, name)
		if err := os.Mkdir(at, 0o700); err != nil {
			t.Fatal(err)
		}
		d := simdisk.New(at, p.store, suite.Rand(o.Seed, "disk "+name))
		d.Observe(r.watch.disk(name))
		r.cluster.SetDrift(name, suite.Rand(o.Seed, "pace "+name).Int64N(10_000)) // clocks differ by up to 1 %
		r.nodes[name] = &node{name: name, disk: d, life: make(lock, 1), troubles: map[excuse]int{}, excuses: map[excuse]bool{}}
	}
	if r.has("upgrade-hold") {
		r.cluster.Level = p.heldLevel
	}
	r.faults, r.suite = newSchedule(r), r.newSuite()
	return r
}

// live runs the cluster from its start to its end.
func (r *run) live() {
	r.climate()
	for _, name := range r.cluster.Names() {
		r.start(name)
	}
	r.cluster.WaitReady(r.cluster.Names()...)
	if r.has("upgrade-hold") {
		r.holdUpgrade()
	}
	if r.upgrade.held.Load() {
		r.faults.all.Go(r.finishUpgrade)
	} else {
		r.waitLevel()
	}
	var watching, clients sync.WaitGroup
	stopWatch := make(chan struct{})
	watching.Go(func() { r.watch.poll(r.cluster, stopWatch) })
	r.startClients(&clients)
	r.faults.play()
	whole := r.mend()
	r.healed = r.watch.now()
	if whole {
		time.Sleep(calm)
	}
	close(r.ended)
	clients.Wait()
	if whole {
		time.Sleep(putBack)
		if err := r.suite.FinalReads(1); err != nil {
			r.watch.violation("%v", err)
		}
		r.finalLock()
		r.cluster.CheckDigests()
	}
	close(stopWatch)
	watching.Wait()
	r.lived = r.watch.now()
	r.end()
}

// climate sets the latencies and the usual faults of the network.
func (r *run) climate() {
	net, rng := r.cluster.Net, suite.Rand(r.seed, "climate")
	for i, a := range r.plan.regions {
		for _, b := range r.plan.regions[:i] {
			net.Latency(a.Name, b.Name, time.Duration((0.5+rng.Float64())*float64(r.plan.far)))
		}
		net.Latency(a.Name, a.Name, r.plan.near)
	}
	net.SetNoise(r.weather())
}

// weather returns the small faults that every network has.
func (r *run) weather() simnet.Noise {
	return simnet.Noise{Rand: suite.Rand(r.seed, "weather"), Jitter: r.plan.near + time.Millisecond, Loss: 0.01, Duplicate: 0.01}
}

// mend ends all faults, and waits until every node serves every group. It returns false if that
// takes longer than wholeWithin.
func (r *run) mend() bool {
	start := time.Now()
	r.climate()
	r.cluster.Net.HealAll()
	for _, n := range r.nodes {
		n.healDisk()
		r.start(n.name)
	}
	for {
		missing := r.missing()
		if missing == nil {
			r.recovery = time.Since(start)
			return true
		}
		if time.Since(start) > wholeWithin {
			r.watch.violation("the cluster has not recovered %v after the last fault: %v", wholeWithin, missing)
			r.stacks = allStacks()
			return false
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// allStacks returns the stacks of all goroutines.
func allStacks() string {
	b := make([]byte, 16<<20)
	return string(b[:runtime.Stack(b, true)])
}

// waitLevel waits until the members of the cluster can change.
func (r *run) waitLevel() {
	client := r.cluster.Client(r.cluster.Names()[0])
	defer client.Close()
	r.cluster.Wait("all nodes support the newest features", func() bool { return client.Do("PHONON.STATUS").Field("features").Int == system.Features })
}

// missing returns nil if every node runs and serves every group.
func (r *run) missing() error {
	for _, name := range r.cluster.Names() {
		if err := r.ready(name); err != nil {
			return err
		}
	}
	return nil
}

// ready returns nil if a node runs and serves every group.
func (r *run) ready(name string) error {
	n := r.nodes[name]
	n.life.Lock()
	running := r.cluster.Node(name)
	n.life.Unlock()
	if running == nil {
		return fmt.Errorf("node %s does not run", name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	if err := running.Ready(ctx); err != nil {
		return fmt.Errorf("node %s: %w", name, err)
	}
	return nil
}

// end stops the cluster, and waits until nothing of it runs any more.
func (r *run) end() {
	r.ending.Store(true)
	r.restarting.Wait()
	for _, name := range r.cluster.Names() {
		n := r.nodes[name]
		n.life.Lock()
		n.up = false
		n.life.Unlock()
	}
	r.cluster.Close()
	for _, n := range r.nodes {
		if err := n.disk.Close(); err != nil {
			r.t.Error(err)
		}
	}
}

// start starts a node, unless it runs or has to stay down.
func (r *run) start(name string) {
	n := r.nodes[name]
	n.life.Lock()
	defer n.life.Unlock()
	if n.up || n.down > 0 || r.ending.Load() {
		return
	}
	n.up = true
	n.dying.Store(false)
	maps.DeleteFunc(n.excuses, func(why excuse, _ bool) bool { return n.troubles[why] == 0 })
	if err := r.cluster.TryStart(name); err != nil {
		r.watch.violation("node %s does not start: %v", name, err)
		n.up = false
	}
}

// crash stops a node as a power failure does. It returns false if the node did not run.
func (r *run) crash(name string) bool {
	n := r.nodes[name]
	n.life.Lock()
	defer n.life.Unlock()
	if !n.up {
		return false
	}
	n.up = false
	n.disk.Crash()
	r.cluster.Crash(name)
	return true
}

// killTimeout is how long after SIGTERM a process ends even if something in it hangs.
const killTimeout = 9500 * time.Millisecond

// stop stops a node as SIGTERM does. It returns false if the node did not run.
func (r *run) stop(name string) bool {
	n := r.nodes[name]
	n.life.Lock()
	defer n.life.Unlock()
	if !n.up {
		return false
	}
	n.up = false
	kill := time.AfterFunc(killTimeout, n.disk.Crash)
	r.cluster.Stop(name)
	kill.Stop()
	n.disk.Crash()
	return true
}

// keepDown stops nodes with end, and starts them again after d.
func (r *run) keepDown(names []string, end func(name string) bool, d time.Duration) {
	r.hold(names)
	var ending sync.WaitGroup
	for _, name := range names {
		ending.Go(func() { end(name) })
	}
	ending.Wait()
	r.faults.pause(d)
	r.release(names)
}

// hold requires that nodes stay down when they end, until release was called as often.
func (r *run) hold(names []string) {
	for _, name := range names {
		n := r.nodes[name]
		n.life.Lock()
		n.down++
		n.life.Unlock()
	}
}

func (r *run) release(names []string) {
	for _, name := range names {
		n := r.nodes[name]
		n.life.Lock()
		n.down--
		n.life.Unlock()
		r.start(name)
	}
}

// wipe replaces the disk of a node that is down by an empty one.
func (r *run) wipe(name string) {
	r.cluster.Wipe(name)
	if err := r.nodes[name].disk.Wipe(); err != nil {
		r.t.Error(err)
	}
}

// onFatal is called when the process of a node ends itself. In this program its goroutines go on
// for a while, so they are cut off from disk and network.
func (r *run) onFatal(name string, err error) {
	n := r.nodes[name]
	if n.dying.Swap(true) {
		return // later errors are caused by the first one
	}
	n.disk.Crash()
	r.cluster.Net.Crash(name)
	r.restarting.Go(func() {
		n.life.Lock()
		excused, up := n.mayEnd(err), n.up
		n.life.Unlock()
		if !up {
			return // the node was being stopped anyway
		}
		if !excused {
			r.watch.violation("node %s ended itself: %v", name, err)
		}
		r.crash(name)
		time.Sleep(backOff)
		r.start(name)
	})
}
