package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"phonond/cluster"
	"phonond/cluster/config"
	"phonond/cluster/config/input"
	"phonond/cluster/membership"
	"phonond/cluster/placement"
	"phonond/cluster/storage"
	"phonond/cluster/transport"
	"phonond/cmd/release"
)

// The RESP port of node i is port+i. The distances of its other ports from it are those of the default ports.
const (
	clusterPorts = 7379 - 6379
	gossipPorts  = 7946 - 6379
	httpPorts    = 8379 - 6379
)

// electionTrips is the least number of round trips in an election timeout.
const electionTrips = 7

// maxDevNodes is the greatest number of nodes in one process.
const maxDevNodes = 64

// devCluster has the options of "phonond dev".
type devCluster struct {
	topology []devRegion
	port     int
	dir      string
	goal     string
	keys     string       // the setting default_placement
	rules    config.Rules // the setting placement_rules
	reads    string
	verbose  bool
	latency  map[[2]string]time.Duration // round trip between two regions
	mirrors  map[string]string           // by region: the address of its Redis
}

type devRegion struct {
	name  string
	nodes int
}

// runDev runs a whole cluster until ctx is done.
func runDev(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	d := devCluster{latency: map[[2]string]time.Duration{}, mirrors: map[string]string{}}
	fs := flag.NewFlagSet("phonond dev", flag.ContinueOnError)
	fs.SetOutput(stderr)
	topology := fs.String("topology", "us-east-1=2,us-west-1=2", "regions with their numbers of `nodes`")
	fs.IntVar(&d.port, "port", 6379, "RESP `port` of the first node; node i has port+i, for other nodes port+i+1000 and port+i+1567, and for HTTP port+i+2000")
	fs.StringVar(&d.dir, "dir", "", "`directory` for the data; without it, all data is in memory and lost at the end")
	fs.StringVar(&d.goal, "goal", string(placement.GoalNode), "what the cluster survives: the loss of any one `node|region`")
	fs.StringVar(&d.keys, "default-placement", "", "where keys live: in the first region or spread over all, `primary|spread`; default: that of the cluster in --dir, or primary")
	fs.Var(&d.rules, "placement-rules", "where keys with certain prefixes live, `eu:=eu-west-1;jobs:=spread`")
	fs.StringVar(&d.reads, "reads", config.ReadsQuorum, "how a leader makes sure that it may answer reads, `quorum|lease`")
	fs.BoolVar(&d.verbose, "verbose", false, "log messages of level info, too")
	fs.Func("latency", "simulated round trip between two regions, `A:B=70ms`; may be repeated", d.setLatency)
	fs.Func("mirror", "`REGION=HOST:PORT` of a Redis that the region's payloads are copied to; may be repeated", d.setMirror)
	if err := fs.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return 0
		}
		return 2
	}
	if err := d.setTopology(*topology); err != nil {
		fmt.Fprintln(stderr, "phonond dev:", err)
		return 2
	}
	if fs.NArg() > 0 {
		fmt.Fprintf(stderr, "phonond dev: unexpected argument %q\n", fs.Arg(0))
		return 2
	}
	if err := d.run(ctx, stdout, stderr); err != nil {
		fmt.Fprintln(stderr, "phonond dev:", err)
		return 1
	}
	return 0
}

// setTopology reads "us-east-1=2,us-west-1=2".
func (d *devCluster) setTopology(s string) error {
	total := 0
	for part := range strings.SplitSeq(s, ",") {
		name, count, ok := strings.Cut(strings.TrimSpace(part), "=")
		n, err := strconv.Atoi(count)
		if !ok || err != nil || n < 1 {
			return fmt.Errorf("--topology: %q is not REGION=NODES", part)
		}
		if d.region(name) >= 0 {
			return fmt.Errorf("--topology: region %s is listed twice", name)
		}
		d.topology = append(d.topology, devRegion{name, n})
		total += n
	}
	if total > maxDevNodes {
		return fmt.Errorf("--topology: %d nodes, at most %d are supported", total, maxDevNodes)
	}
	for pair := range d.latency {
		if d.region(pair[0]) < 0 || d.region(pair[1]) < 0 {
			return fmt.Errorf("--latency: %s:%s: there is no such region", pair[0], pair[1])
		}
	}
	for region := range d.mirrors {
		if d.region(region) < 0 {
			return fmt.Errorf("--mirror: %s: there is no such region", region)
		}
	}
	return nil
}

func (d *devCluster) region(name string) int {
	return slices.IndexFunc(d.topology, func(r devRegion) bool { return r.name == name })
}

// setLatency reads "us-east-1:us-west-1=70ms".
func (d *devCluster) setLatency(s string) error {
	pair, value, ok := strings.Cut(s, "=")
	a, b, ok2 := strings.Cut(pair, ":")
	rtt, err := input.Duration(value)
	if !ok || !ok2 || a == b || err != nil || rtt < 0 || rtt > 2*time.Second {
		return errors.New("write it as REGION:REGION=70ms, two regions and at most 2s")
	}
	d.latency[[2]string{a, b}], d.latency[[2]string{b, a}] = rtt, rtt
	return nil
}

// setMirror reads "us-east-1=127.0.0.1:6400".
func (d *devCluster) setMirror(s string) error {
	region, addr, ok := strings.Cut(s, "=")
	if !ok || region == "" || addr == "" {
		return errors.New("write it as REGION=HOST:PORT")
	}
	d.mirrors[region] = addr
	return nil
}

// run starts the nodes, prints "ready" when every group has a leader, and stops the nodes when ctx ends.
func (d *devCluster) run(ctx context.Context, stdout, stderr io.Writer) error {
	dir := d.dir
	if dir == "" {
		var err error
		if dir, err = os.MkdirTemp("", "phonond-dev-"); err != nil {
			return err
		}
		defer os.RemoveAll(dir)
	}
	failed := make(chan error, maxDevNodes)
	var nodes []*devNode
	defer func() {
		stopping, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		var wg sync.WaitGroup
		for _, n := range nodes {
			wg.Go(func() { n.Stop(stopping) })
		}
		wg.Wait()
	}()
	confs := d.nodes(dir)
	log := stderr
	if !d.verbose {
		log = untilDone{ctx, stderr}
	}
	for _, conf := range confs {
		n := &devNode{left: make(chan struct{})}
		var err error
		if n.Node, err = d.start(conf, log, func(err error) {
			if errors.Is(err, membership.ErrLeft) || errors.Is(err, membership.ErrReplaced) {
				n.leave.Do(func() { close(n.left) })
				return
			}
			failed <- err
		}); errors.Is(err, syscall.EADDRINUSE) {
			return fmt.Errorf("%w: choose other ports with --port", err)
		} else if err != nil {
			return err
		}
		nodes = append(nodes, n)
	}
	for i, n := range nodes {
		fmt.Fprintf(stdout, "node %-14s region %-12s redis-cli -p %d\n", n.ID(), confs[i].Region, d.port+i)
	}
	var leaving sync.WaitGroup
	for _, n := range nodes {
		leaving.Go(func() { n.awaitLeave(ctx, stdout) })
	}
	for _, n := range nodes {
		if err := n.ready(ctx); err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
	}
	fmt.Fprintln(stdout, "ready")
	all := make(chan struct{})
	go func() { leaving.Wait(); close(all) }()
	select {
	case <-ctx.Done():
		return nil
	case err := <-failed:
		return err
	case <-all:
		return errors.New("all nodes have left the cluster")
	}
}

// devNode is a node of the cluster. It can leave while the others go on.
type devNode struct {
	*cluster.Node
	leave, stop sync.Once
	left        chan struct{} // closed when the node has left the cluster
}

// Stop may be called more than once.
func (n *devNode) Stop(ctx context.Context) { n.stop.Do(func() { n.Node.Stop(ctx) }) }

// awaitLeave stops the node when it has left the cluster. It returns then, or when ctx ends.
func (n *devNode) awaitLeave(ctx context.Context, stdout io.Writer) {
	select {
	case <-ctx.Done():
	case <-n.left:
		fmt.Fprintf(stdout, "node %s has left the cluster\n", n.ID())
		stopping, cancel := context.WithTimeout(ctx, stopTimeout)
		defer cancel()
		n.Stop(stopping)
	}
}

// ready waits until all groups have leaders, as far as this node knows, or the node has left.
func (n *devNode) ready(ctx context.Context) error {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-n.left:
			cancel()
		case <-waiting.Done():
		}
	}()
	err := n.Ready(waiting)
	select {
	case <-n.left:
		return nil
	default:
		return err
	}
}

// untilDone discards what is written after ctx has ended: nodes that stop at the same time would log that the others
// are down.
type untilDone struct {
	ctx context.Context
	io.Writer
}

func (w untilDone) Write(b []byte) (int, error) {
	if w.ctx.Err() != nil {
		return len(b), nil
	}
	return w.Writer.Write(b)
}

// nodes returns the configuration of every node.
func (d *devCluster) nodes(dir string) []*config.Config {
	var regions config.Regions
	var confs []*config.Config
	for _, r := range d.topology {
		region := config.Region{Name: r.name}
		for i := range r.nodes {
			at := len(confs)
			c := config.Default()
			c.Node, c.Region = fmt.Sprintf("%s-%d", r.name, i+1), r.name
			c.DataDir = filepath.Join(dir, c.Node)
			c.SurvivalGoal, c.DefaultPlacement, c.PlacementRules = placement.Goal(d.goal), placement.Default(strings.ToLower(d.keys)), d.rules
			c.Cluster.Name, c.Reads = "dev", strings.ToLower(d.reads)
			for _, rtt := range d.latency {
				c.Raft.ElectionTimeout = max(c.Raft.ElectionTimeout, electionTrips*rtt)
			}
			c.RESP.Listen = loopback(d.port + at)
			c.Cluster.Listen = loopback(d.port + at + clusterPorts)
			c.Gossip.Listen = loopback(d.port + at + gossipPorts)
			c.HTTP.Listen = loopback(d.port + at + httpPorts)
			c.Disk.Reserve = 0 // all nodes share one disk
			c.Log.Level = "warn"
			if d.verbose {
				c.Log.Level = "info"
			}
			region.Hosts = append(region.Hosts, c.Cluster.Listen)
			confs = append(confs, c)
		}
		regions = append(regions, region)
	}
	mirrors := config.Mirrors{}
	for region, addr := range d.mirrors {
		mirrors[region] = config.MirrorTo(addr)
	}
	for _, c := range confs {
		c.Regions, c.Mirror = regions, mirrors
		c.Normalize()
	}
	return confs
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// start starts one node. Without --dir its groups are in memory.
func (d *devCluster) start(conf *config.Config, stderr io.Writer, fatal func(error)) (*cluster.Node, error) {
	if err := conf.Validate(); err != nil {
		return nil, err
	}
	nc := cluster.Config{Config: conf, Version: release.Version(version), Log: logger(conf.Log, stderr), LogLevel: &logLevel, Fatal: fatal}
	if d.dir == "" {
		nc.Storage = func(string) (*storage.Storage, error) { return storage.Memory(), nil }
	}
	if len(d.latency) > 0 {
		regionOf := map[string]string{}
		for _, r := range conf.Regions {
			for _, addr := range r.Hosts {
				regionOf[addr] = r.Name
			}
		}
		nc.Network = transport.Delay(transport.TCP(), func(addr string) time.Duration {
			return d.latency[[2]string{conf.Region, regionOf[addr]}] / 2
		})
	}
	return cluster.Start(nc)
}
