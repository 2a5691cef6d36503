package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history/appendworkload"
	"phonond/scripts/lab/history/suite"
)

// harness holds everything in a run: the cluster, the clients and the checkers.
type harness struct {
	o     options
	dir   string
	began time.Time

	network  *netns.Network   // the network namespaces of the nodes; nil if they run on loopback
	disks    map[string]*disk // the disk of each node; empty on loopback
	password string           // the password with which clients authenticate

	cluster     *proctest.Cluster
	supervisors []*supervisor
	groups      []string // the data groups, which are named after their regions

	violations *suite.Violations
	violated   context.Context // cancelled at the first violation
	health     *health
	stats      *stats
	logs       *logWatcher
	safety     *suite.RaftSafety
	clients    *clients

	changing atomic.Bool // set once a fault of this round changes the replicas of groups
	// splits is incremented at the start and end of each forced recovery of a region. While it is odd, the
	// regions' states may diverge.
	splits atomic.Int64

	cancel  context.CancelFunc
	running sync.WaitGroup
	stopped sync.Once
}

// startTimeout is the time limit for starting the cluster.
const startTimeout = 90 * time.Second

// settings are the flags of the nodes. Snapshots are frequent, so that faults hit them and restarted nodes need
// them.
var settings = []string{
	"--log-format=json", "--snapshot-interval=20s", "--snapshot-entries=2048",
	"--max-staleness=" + suite.MaxStaleness.String(),
}

func newHarness(o options) *harness {
	violated, cancel := context.WithCancel(context.Background())
	r := &harness{o: o, began: time.Now(), disks: map[string]*disk{}, stats: newStats(), violated: violated}
	r.violations = &suite.Violations{OnAdd: func(text string) {
		r.logf("VIOLATION: %s", text)
		cancel()
	}}
	r.safety = suite.NewRaftSafety(r.violations.Add)
	r.logs = &logWatcher{r: r, read: map[string]*tail{}}
	return r
}

func (r *harness) nodeIDs() (ids []string) {
	for _, n := range r.cluster.Nodes() {
		ids = append(ids, n.ID)
	}
	return ids
}

// build starts the cluster and waits until it is ready. The clients stay blocked until the first round.
func build(ctx context.Context, o options) (_ *harness, err error) {
	r := newHarness(o)
	defer func() {
		if err != nil {
			r.close()
		}
	}()
	if !o.loopback {
		if err := sweep(); err != nil {
			return nil, err
		}
	}
	r.dir, err = os.MkdirTemp(o.dir, fmt.Sprintf("%s%d-", netns.Prefix, os.Getpid()))
	if err != nil {
		return nil, err
	}
	r.logf("seed %d, %s", o.seed, r.dir)
	if err := r.makeCluster(ctx); err != nil {
		return nil, err
	}
	r.health = newHealth(r.nodeIDs())
	running, cancel := context.WithCancel(context.Background()) // cancelled by harness.close
	r.cancel = cancel
	for _, n := range r.cluster.Nodes() {
		k := newSupervisor(n, r)
		r.supervisors = append(r.supervisors, k)
		r.running.Go(func() { k.run(running) })
	}
	starting, stop := context.WithTimeout(ctx, startTimeout)
	defer stop()
	if err := r.awaitReady(starting); err != nil {
		return nil, fmt.Errorf("%w\n%s", err, r.cluster.Logs())
	}
	if err := r.learnGroups(); err != nil {
		return nil, err
	}
	r.running.Go(func() { r.logs.follow(running) })
	r.running.Go(func() { r.followDigests(running) })
	r.running.Go(func() { r.stats.count(running, r.health) })
	r.clients = newClients(r)
	for _, work := range append(r.clients.workers(), r.probes()...) {
		r.running.Go(func() { work(running) })
	}
	return r, nil
}

// makeCluster builds phonond and prepares the nodes and their hosts.
func (r *harness) makeCluster(ctx context.Context) (err error) {
	var flags []string
	if r.o.race {
		flags = append(flags, "-race")
	}
	program, err := proctest.Build(ctx, r.dir, flags...)
	if err != nil {
		return err
	}
	o := proctest.Options{Program: program, Dir: r.dir, Regions: r.o.topology}
	// The rule for the prefix "w1" lets every region read the keys of rounds 1, 10-19 and so on locally.
	rules := []string{"w1=everywhere", appendworkload.Everywhere + "=everywhere", savedKeys + "=everywhere"}
	for _, region := range r.o.topology {
		r.groups = append(r.groups, region.Name)
		rules = append(rules, tagOf(region.Name)+"="+region.Name)
	}
	o.Flags = append(o.Flags, settings...)
	o.Flags = append(o.Flags,
		"--default-placement=spread", "--placement-rules="+strings.Join(rules, ";"), "--survival-goal="+r.o.goal,
		"--reads="+r.o.reads)
	if r.o.store != "" {
		o.Flags = append(o.Flags, "--log-store="+r.o.store)
	}
	var made *netns.Secrets
	if !r.o.loopback {
		r.network, err = netns.New()
		if err != nil {
			return err
		}
		if made, err = netns.NewSecrets(r.dir); err != nil {
			return err
		}
		r.password = made.Password
		o.Password = made.Password
	}
	o.Host = func(node, region string) (proctest.Host, error) { return r.host(node, region, made) }
	r.cluster, err = proctest.New(o)
	return err
}

// tagOf returns the prefix of keys that are placed in group.
func tagOf(group string) string { return "at-" + group + ":" }

// The ports of a node in its own namespace.
const (
	respPort    = "6379"
	clusterPort = "7379"
	gossipPort  = "7946"
)

// host creates the namespace and the disk of a node.
func (r *harness) host(node, region string, s *netns.Secrets) (h proctest.Host, err error) {
	h.Flags = []string{"--wall-file=" + r.wallFile(node)}
	if r.network == nil {
		return h, nil
	}
	bridge, err := r.network.BridgeOf(region, r.dir, r.o.distance)
	if err != nil {
		return h, err
	}
	if err := r.network.Add(node, bridge); err != nil {
		return h, err
	}
	// The first node of each region is its group's initial leader. Its disk must be able to hang, which needs
	// an ext4 image; the other nodes use the faster tmpfs.
	mount := filepath.Join(r.dir, "disk-"+node)
	make := newTmpfs
	if strings.HasSuffix(node, "-1") {
		make = newImage
	}
	d, err := make(mount, diskSize)
	if err != nil {
		return h, err
	}
	r.disks[node] = d
	secret, err := s.Flags(region, node)
	if err != nil {
		return h, err
	}
	h.DataDir, h.Enter, h.Flags = d.DataDir(), r.network.Enter(node), append(h.Flags, secret...)
	h.Move = func() (resp, cluster, gossip string, err error) {
		addr, err := r.network.Move(node)
		return addr + ":" + respPort, addr + ":" + clusterPort, addr + ":" + gossipPort, err
	}
	return h, nil
}

// wallFile returns the file that holds the offset of a node's wall clock.
func (r *harness) wallFile(node string) string { return filepath.Join(r.dir, node+".wall") }

// diskSize is the size of each node's file system, in bytes.
const diskSize = 512 << 20

// awaitReady waits until every node is ready and healthy.
func (r *harness) awaitReady(ctx context.Context) error {
	return proctest.Until(ctx, func() error {
		for _, k := range r.supervisors {
			if !r.health.isHealthy(k.node.ID) {
				return fmt.Errorf("node %s is not ready", k.node.ID)
			}
		}
		return nil
	})
}

// learnGroups reads the voters of each group.
func (r *harness) learnGroups() error {
	groups, err := r.supervisors[0].node.Groups()
	if err != nil {
		return err
	}
	voters := map[string][]string{}
	for _, g := range groups {
		for _, name := range r.groups {
			if g.Name == name {
				voters[name] = g.Voters
			}
		}
	}
	if len(voters) != len(r.groups) {
		return fmt.Errorf("the cluster has groups %v, want one for each of %v", groups, r.groups)
	}
	r.health.setGroups(voters)
	return nil
}

// supervisor returns the supervisor of node, or nil.
func (r *harness) supervisor(node string) *supervisor {
	for _, k := range r.supervisors {
		if k.node.ID == node {
			return k
		}
	}
	return nil
}

// logf prints a progress line.
func (r *harness) logf(format string, args ...any) {
	fmt.Printf("%8s  %s\n", time.Since(r.began).Round(100*time.Millisecond), fmt.Sprintf(format, args...))
}

// keepEvidence copies the nodes' data off the file systems that will be unmounted.
func (r *harness) keepEvidence() error {
	r.stop()
	var errs []error
	for node, d := range r.disks {
		err := os.CopyFS(filepath.Join(r.dir, "data-"+node), os.DirFS(d.DataDir()))
		if !errors.Is(err, os.ErrNotExist) { // a fault may just have wiped the disk
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// stop stops all processes and the goroutines that watch them.
func (r *harness) stop() { r.stopped.Do(r.stopAll) }

func (r *harness) stopAll() {
	for _, d := range r.disks {
		if d.freeze {
			thaw(d.Mount) // a process cannot exit while its disk is frozen
		}
	}
	if r.cancel != nil {
		r.cancel()
		if r.clients != nil {
			r.clients.gate.Unlock() // release the clients, which the gate blocks between rounds
		}
		r.running.Wait()
	}
	if r.cluster != nil {
		r.cluster.Close()
	}
}

// close stops and removes everything, but keeps the directory after a violation.
func (r *harness) close() {
	r.stop()
	for node, d := range r.disks {
		if err := d.Close(); err != nil {
			fmt.Fprintf(os.Stderr, "chaos: cannot remove the disk of %s: %v\n", node, err)
		}
	}
	if r.network != nil {
		if err := r.network.Close(); err != nil {
			fmt.Fprintln(os.Stderr, "chaos: remove namespaces:", err)
		}
	}
	if r.dir != "" && !r.o.keep && r.violated.Err() == nil {
		os.RemoveAll(r.dir)
	}
}
