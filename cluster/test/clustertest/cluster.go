// Package clustertest runs a whole cluster inside a test's process, in virtual time. A test starts it in a
// testing/synctest bubble, partitions its network, crashes its nodes and waits for conditions. By default,
// disks are in memory and never lose a write. Only tests use the package.
//
//	run.go         runs a test on a started cluster
//	cluster.go     starts, stops and inspects nodes
//	steps.go       steps that several packages share, such as placing keys or recovering a group
//	client.go      a RESP connection
//	subscriber.go  a Pub/Sub client
//	operator.go    the Go client, connected as phononctl connects it
//	outside.go     what tests outside the folder cluster cannot import
package clustertest

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/redis/go-redis/v9/logging"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/node"
	"phonond/cluster/internal/placement"
	"phonond/cluster/test/simnet"
	"phonond/redisproto/replybudget"
	"phonond/scripts/harness/testtune"
)

// The ports of every node.
const (
	RESPPort    = 6379
	TrustedPort = 6390 // see [Trusted]
	ClusterPort = 7379
	GossipPort  = 7946
)

// Password is the password of the default user.
const Password = "sesame"

// Region is a region and its number of nodes. Region "us" with two nodes has us-1 and us-2.
type Region struct {
	Name  string
	Nodes int
}

// Cluster is a cluster under test.
type Cluster struct {
	t       testing.TB
	Net     *simnet.Network
	created time.Time
	nodes   map[string]*member
	dir     string
	log     *slog.Logger
	lines   logLines

	mu         sync.Mutex
	regions    config.Regions
	portOffset int // the offset added to every port; see Move
	// LeaderReturnDelay is how long a voter in a group's home region must be healthy before leadership returns
	// to it.
	LeaderReturnDelay time.Duration
	// Level caps the feature level at which the cluster starts; 0 means this release's level. From below
	// feature.Lowest, the nodes raise it before they serve.
	Level int
	// Goal is the survival goal, "node" by default.
	Goal placement.Goal

	// The following hooks may be nil. Configure changes a node's settings before it starts. Network wraps a
	// node's network. Storage returns a node's storage for a group, and Space its disk space. Limits changes
	// the limits of groups, Instrument the rest of their configuration, and Migration the limits of key migrations.
	// Fatal is called on a node's fatal error; without it, the error fails the test.
	Configure  func(*config.Config)
	Network    func(Network) Network
	Storage    func(node, group string) (*storage.Storage, error)
	Space      func(node string) (free, total uint64, err error)
	Limits     func(*group.Limits)
	Instrument func(*group.Config)
	Migration  func(*migration.Limits)
	// ProposerIdle, unless 0, replaces the time after which groups forget an idle proposer.
	ProposerIdle time.Duration
	// ReplyLimits, unless zero, replaces the limits on each node's memory for replies.
	ReplyLimits replybudget.Limits
	Fatal       func(node string, err error)
}

// Network is the network as seen by one node.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// Spread is a value for Configure that spreads keys over all regions.
func Spread(c *config.Config) { c.DefaultPlacement = config.PlacementSpread }

// trustedHost is the host of the trusted port's clients. In simnet, a peer's address is its host's name.
const trustedHost = "192.0.2.1"

// Trusted is a value for Configure that opens the trusted port for [Cluster.DialTrusted].
func Trusted(c *config.Config) {
	c.RESP.TrustedListen, c.RESP.TrustedNetworks = addr(c.Node, TrustedPort), trustedHost
}

// member is one node of the cluster, running or not.
type member struct {
	name, region string
	running      atomic.Pointer[node.Node]
	gossip       memberlist.Transport // the running node's transport, kept because the node may stop before it takes ownership
	wall         atomic.Int64         // the offset of the node's wall clock, in ns
	drift        atomic.Int64         // the drift of the node's monotonic clock, in ppm
	memory       atomic.Int64         // the live heap size that the node sees; 0 for the real heap size of the process

	mu    sync.Mutex
	disks map[string]*storage.Storage
	fatal error
}

// New returns a cluster whose nodes are not started yet.
func New(t testing.TB, regions ...Region) *Cluster {
	return NewIn(t, testtune.MemoryDir(t), regions...)
}

// NewIn is like [New], with the nodes' data directories in dir.
func NewIn(t testing.TB, dir string, regions ...Region) *Cluster {
	logging.Disable() // go-redis logs every failed attempt during an outage, which would bury test failures
	c := &Cluster{
		t:                 t,
		created:           time.Now(),
		Net:               simnet.New(),
		nodes:             map[string]*member{},
		dir:               dir,
		LeaderReturnDelay: 30 * time.Second,
		Goal:              placement.GoalNode,
	}
	c.log = slog.New(slog.NewTextHandler(&c.lines, &slog.HandlerOptions{Level: slog.LevelInfo}))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("node logs:\n%s", c.Logs())
		}
	})
	for _, r := range regions {
		conf := config.Region{Name: r.Name}
		for i := range r.Nodes {
			name := fmt.Sprintf("%s-%d", r.Name, i+1)
			c.nodes[name] = &member{name: name, region: r.Name, disks: map[string]*storage.Storage{}}
			conf.Hosts = append(conf.Hosts, addr(name, ClusterPort))
		}
		c.regions = append(c.regions, conf)
	}
	return c
}

// logLines collects the logs of the nodes, which are printed if the test fails.
type logLines struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logLines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

// Log returns the logger that all nodes share.
func (c *Cluster) Log() *slog.Logger { return c.log }

// Logs returns the logs of all nodes.
func (c *Cluster) Logs() string {
	c.lines.mu.Lock()
	defer c.lines.mu.Unlock()
	return c.lines.text.String()
}

func addr(host string, port int) string { return fmt.Sprintf("%s:%d", host, port) }

// Move gives all nodes new addresses. No node may be running.
func (c *Cluster) Move() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.portOffset += 10
	regions := slices.Clone(c.regions) // a copy, because nodes that are starting read the old list
	for i, r := range regions {
		regions[i].Hosts = nil
		for n := range r.Hosts {
			regions[i].Hosts = append(regions[i].Hosts, addr(fmt.Sprintf("%s-%d", r.Name, n+1), ClusterPort+c.portOffset))
		}
	}
	c.regions = regions
}

// Port maps an initial port number to the current one, which changes with each Move.
func (c *Cluster) Port(first int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return first + c.portOffset
}

// Names returns the names of all nodes, sorted.
func (c *Cluster) Names() []string {
	var names []string
	for name := range c.nodes {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// StartAll starts every node and waits until every group has a leader.
func (c *Cluster) StartAll() {
	c.t.Helper()
	for _, name := range c.Names() {
		c.Start(name)
	}
	c.WaitReady(c.Names()...)
}

// Start starts a node from the data on its disk.
func (c *Cluster) Start(name string) {
	c.t.Helper()
	if err := c.TryStart(name); err != nil {
		c.t.Fatal(err)
	}
}

// TryStart is like Start, but returns an error instead of failing the test.
func (c *Cluster) TryStart(name string) error {
	n := c.nodes[name]
	host := c.Net.Host(name, n.region)
	gossip, err := host.Gossip(c.Port(GossipPort))
	if err != nil {
		return err
	}
	conf := config.Default()
	conf.Node, conf.Region, conf.DataDir = name, n.region, c.DataDir(name)
	c.mu.Lock()
	conf.Regions = c.regions
	c.mu.Unlock()
	conf.SurvivalGoal = string(c.Goal)
	conf.HTTP.Listen = config.Off
	conf.Disk.Reserve = 0         // there is no real disk to reserve space on
	conf.RESP.Password = Password // clients on other hosts need a password
	conf.RESP.Listen = addr(name, c.Port(RESPPort))
	conf.Cluster.Listen = addr(name, c.Port(ClusterPort))
	conf.Gossip.Listen = addr(name, c.Port(GossipPort))
	if c.Configure != nil {
		c.Configure(conf)
	}
	var ports Network = host
	if c.Network != nil {
		ports = c.Network(host)
	}
	made := c.created
	running, err := node.Start(node.Config{
		Config:  conf,
		Version: "test",
		Log:     c.log,
		Gossip:  gossip,
		Lookup:  host.Lookup,
		Settle:  c.LeaderReturnDelay,
		Level:   c.Level,
		Network: ports,
		Hooks: node.Hooks{
			Storage:      func(group string) (*storage.Storage, error) { return c.storage(n, group) },
			Group:        c.adjustGroup,
			Migration:    c.Migration,
			ProposerIdle: c.ProposerIdle,
			ReplyLimits:  c.ReplyLimits,
		},
		Space:  c.space(n),
		Memory: n.memory.Load,
		Fatal:  func(err error) { c.onFatal(n, err) },
		Wall:   func() time.Time { return time.Now().Add(time.Duration(n.wall.Load())) },
		Uptime: func() time.Duration {
			up := time.Since(made)
			return up + up/1e6*time.Duration(n.drift.Load())
		},
	})
	if err != nil {
		gossip.Shutdown()
		c.Net.Crash(name)
		return err
	}
	n.gossip = gossip
	n.running.Store(running)
	return nil
}

func (c *Cluster) adjustGroup(conf *group.Config) {
	if c.Limits != nil {
		c.Limits(&conf.Limits)
	}
	conf.Machine.ProposerIdle = c.ProposerIdle.Milliseconds()
	if c.Instrument != nil {
		c.Instrument(conf)
	}
}

func (c *Cluster) space(n *member) func() (free, total uint64, err error) {
	if c.Space == nil { // no test may depend on the disk of the machine that runs it
		return func() (uint64, uint64, error) { return 64 << 30, 128 << 30, nil }
	}
	return func() (uint64, uint64, error) { return c.Space(n.name) }
}

func (c *Cluster) storage(n *member, name string) (*storage.Storage, error) {
	if c.Storage != nil {
		return c.Storage(n.name, name)
	}
	return n.disk(name), nil
}

// MemoryStorage returns the default storage of a node for a group.
func (c *Cluster) MemoryStorage(node, group string) *storage.Storage {
	return c.nodes[node].disk(group)
}

// disk returns the storage of a node for a group. It survives crashes.
func (n *member) disk(name string) *storage.Storage {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.disks[name] == nil {
		n.disks[name] = storage.Memory()
	}
	return n.disks[name]
}

// DataDir returns a node's data directory.
func (c *Cluster) DataDir(node string) string { return filepath.Join(c.dir, node) }

// Add adds a node without starting it. Its configuration lists the initial nodes.
func (c *Cluster) Add(name, region string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[name] = &member{name: name, region: region, disks: map[string]*storage.Storage{}}
}

// Forget removes a stopped node that will not come back.
func (c *Cluster) Forget(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.nodes, name)
}

// Disk is the stored data of a node.
type Disk struct {
	dir    string
	groups map[string]*storage.Storage
}

// Wipe gives a stopped node an empty disk, and returns the old one.
func (c *Cluster) Wipe(name string) Disk {
	c.t.Helper()
	aside, err := os.MkdirTemp(c.dir, "wiped-")
	if err != nil {
		c.t.Fatal(err)
	}
	old := Disk{dir: filepath.Join(aside, name)}
	if err := os.Rename(c.DataDir(name), old.dir); err != nil {
		c.t.Fatal(err)
	}
	n := c.nodes[name]
	n.mu.Lock()
	defer n.mu.Unlock()
	old.groups = n.disks
	n.disks = map[string]*storage.Storage{}
	return old
}

// Restore gives a stopped node a disk that Wipe returned.
func (c *Cluster) Restore(name string, old Disk) {
	c.t.Helper()
	c.Wipe(name)
	if err := os.Rename(old.dir, c.DataDir(name)); err != nil {
		c.t.Fatal(err)
	}
	n := c.nodes[name]
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disks = old.groups
}

func (c *Cluster) onFatal(n *member, err error) {
	if c.Fatal != nil {
		c.Fatal(n.name, err)
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.fatal == nil {
		n.fatal = err
	}
}

// SetWall sets the offset of a node's wall clock.
func (c *Cluster) SetWall(name string, d time.Duration) { c.nodes[name].wall.Store(int64(d)) }

// SetDrift makes a node's monotonic clock, which times its leases, run fast by ppm parts per million.
func (c *Cluster) SetDrift(name string, ppm int64) { c.nodes[name].drift.Store(ppm) }

// SetMemory sets the live heap size that a node sees, across restarts. Within 100 ms, the node considers its
// memory full if that exceeds its MaxMemory. With 0 it measures the process, which all nodes share.
func (c *Cluster) SetMemory(name string, bytes int64) { c.nodes[name].memory.Store(bytes) }

// Crash stops a node as kill -9 does.
func (c *Cluster) Crash(name string) {
	c.Net.Crash(name)
	n := c.nodes[name]
	n.running.Swap(nil).Kill()
	n.gossip.Shutdown()
}

// StopTimeout is the time that phonond gives a node to stop after SIGTERM.
const StopTimeout = 9 * time.Second

// Stop stops a node as SIGTERM does.
func (c *Cluster) Stop(name string) {
	ctx, cancel := context.WithTimeout(context.Background(), StopTimeout)
	defer cancel()
	n := c.nodes[name]
	n.running.Swap(nil).Stop(ctx)
	n.gossip.Shutdown()
	c.Net.Crash(name)
}

// Close stops all nodes, and fails the test if any node had a fatal error. The nodes' goroutines are gone when the
// test's earlier cleanup functions run.
func (c *Cluster) Close() {
	c.t.Helper()
	c.Net.HealAll()
	for _, name := range c.Names() {
		if c.nodes[name].running.Load() != nil {
			c.Crash(name)
		}
		if err := c.nodes[name].fatal; err != nil {
			c.t.Errorf("node %s: %v", name, err)
		}
	}
	// The libraries' last timers must fire before the bubble ends. Waiting here would keep the test's other
	// clusters running for that long.
	c.t.Cleanup(func() { time.Sleep(5 * time.Minute) })
}

// Node returns the node with that name, or nil if it is not running.
func (c *Cluster) Node(name string) *node.Node { return c.nodes[name].running.Load() }

// WaitReady waits until the given nodes reach a leader of every group.
func (c *Cluster) WaitReady(names ...string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for _, name := range names {
		if err := c.nodes[name].running.Load().Ready(ctx); err != nil {
			c.t.Fatalf("node %s: %v", name, err)
		}
	}
}

// Leader returns the node that leads group and serves its requests, or "".
func (c *Cluster) Leader(group string) string {
	for _, name := range c.Names() {
		if n := c.nodes[name].running.Load(); n != nil && n.Leads(group) {
			return name
		}
	}
	return ""
}

// Wait waits until ok returns true. It fails the test after five minutes of virtual time.
func (c *Cluster) Wait(what string, ok func() bool) {
	c.t.Helper()
	for range 5 * 60 * 100 {
		if ok() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	c.t.Fatalf("timed out waiting for: %s", what)
}

// Transfer transfers leadership of group to a node, and waits until it has taken effect.
func (c *Cluster) Transfer(group, to string) {
	c.t.Helper()
	c.Wait(fmt.Sprintf("%s leads %s", to, group), func() bool {
		if c.Leader(group) == to {
			return true
		}
		client := c.Client(to)
		defer client.Close()
		client.Do("PHONON.TRANSFER-LEADER", group, to)
		return c.Leader(group) == to
	})
}

// CheckDigests waits until all replicas of each group have the same applied index and digest.
func (c *Cluster) CheckDigests() {
	c.t.Helper()
	var diverged string
	c.Wait("equal digests", func() bool {
		diverged = ""
		at := map[string]string{}
		same := true
		for _, name := range c.Names() {
			n := c.nodes[name].running.Load()
			if n == nil {
				continue
			}
			for _, s := range n.Statuses() {
				have := fmt.Sprintf("%d %016x", s.Applied, s.Digest)
				if want, ok := at[s.Group]; ok && want != have {
					same = false
					diverged = fmt.Sprintf("replicas of group %s differ: node %s has %s, another node has %s", s.Group, name, have, want)
				}
				at[s.Group] = have
			}
		}
		return same
	})
	if diverged != "" {
		c.t.Error(diverged)
	}
}
