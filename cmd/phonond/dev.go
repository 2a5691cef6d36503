package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"phonond/cluster/config"
	"phonond/cluster/launch"
	"phonond/cluster/shared/cli"
	"phonond/cluster/shared/input"
	"phonond/cmd/internal/cmdline"
	"phonond/cmd/internal/logqueue"
)

const devHelp = `Run a whole cluster in this process, on loopback, until ctrl-C. It keeps running
if standard input is closed.

Type while it runs:
` + devCommands

const devExamples = `  # Run four nodes in two regions
  $ phonond dev

  # Simulate the distance between two regions
  $ phonond dev --topology east=3,west=2 --latency east:west=70ms

  # Run one node on free ports, for a test
  $ phonond dev --port 0 --topology test=1

  # Keep the data, and mirror it to a Redis
  $ phonond dev --dir data --mirror 127.0.0.1:6400`

// electionRoundTrips is the minimum election timeout, in round trips between regions.
const electionRoundTrips = 7

// maxDevNodes limits the number of nodes in one process.
const maxDevNodes = 64

// devCluster holds the options and the nodes of "phonond dev".
type devCluster struct {
	topology []devRegion
	port     int
	dir      string
	goal     string
	keys     string       // value of the default_placement setting
	rules    config.Rules // value of the placement_rules setting
	reads    string
	verbose  bool
	closing  bool                        // value of the resp.close_on_outage setting
	latency  map[[2]string]time.Duration // round trip between two regions
	mirrors  map[string]string           // address of the mirror Redis, by region

	stdout, stderr *logqueue.Queue
	nodes          []*devNode
	size           int // the number of nodes, also before all have started
	events         chan nodeEvent
}

type devRegion struct {
	name  string
	nodes int
}

func devCommand() *cobra.Command {
	d := devCluster{
		latency: map[[2]string]time.Duration{},
		mirrors: map[string]string{},
		events:  make(chan nodeEvent),
	}
	c := &cobra.Command{
		Use:     "dev",
		Short:   "Run a whole cluster on this machine, to try it out",
		Long:    devHelp,
		Example: devExamples,
		Args:    onlyFlags,
	}
	fs := c.Flags()
	topology := fs.String("topology", "us-east-1=2,us-west-1=2", "regions and their node counts, as `REGION=N,...`")
	fs.IntVar(&d.port, "port", 6379,
		"client `PORT` of the first node; node i uses PORT+i, and that plus 1000 for peers, 1567 for gossip, 2000 "+
			"for HTTP and 20000 for Sentinel; 0 picks free ports")
	fs.StringVar(&d.dir, "dir", "", "`DIRECTORY` for the data; by default, data is kept in memory and lost on exit")
	fs.StringVar(&d.goal, "goal", config.GoalNode, "failure to survive: any one `node|region`")
	fs.StringVar(&d.keys, "default-placement", "",
		"`MODE` for keys without a rule: primary keeps them in the first region, and spread distributes them over "+
			"all (default: as stored in --dir, or primary)")
	fs.Func("placement-rules", "`RULES` that give key prefixes a region, such as eu:=eu-west-1;jobs:=spread",
		d.rules.Set)
	fs.StringVar(&d.reads, "reads", config.ReadsQuorum, "how a leader confirms its leadership for reads: `quorum|lease`")
	fs.BoolVar(&d.closing, "close-on-outage", true,
		"disconnect a Redis client whose command finds no quorum, as a cluster made by init does; =false replies "+
			"with an error")
	fs.BoolVar(&d.verbose, "verbose", false, "log at level info instead of warn, and include Raft's messages")
	fs.Func("latency", "simulated round trip between two regions, as `A:B=TIME`; may be repeated", d.setLatency)
	fs.Func("mirror",
		"`HOST:PORT` of a Redis that the first region copies keys to, or REGION=HOST:PORT; may be repeated",
		d.setMirror)

	c.RunE = func(c *cobra.Command, _ []string) error {
		if err := d.setTopology(*topology); err != nil {
			return cmdline.UsageError{Err: err}
		}
		d.stdout = logqueue.New(c.OutOrStdout())
		d.stderr = logqueue.New(c.ErrOrStderr())
		defer d.stderr.Flush(logqueue.ExitTimeout)
		defer d.stdout.Flush(logqueue.ExitTimeout)
		processLogger(config.Log{}, d.stderr)
		if err := d.run(c.Context(), c.InOrStdin()); err != nil {
			fmt.Fprintln(d.stderr, "phonond dev:", err) // through the queue, because stderr may block
			return cmdline.ExitCode(1)
		}
		return nil
	}
	return c
}

// setTopology parses "us-east-1=2,us-west-1=2".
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
		d.topology = append(d.topology, devRegion{name: name, nodes: n})
		total += n
	}
	if total > maxDevNodes {
		return fmt.Errorf("--topology: %d nodes, at most %d are supported", total, maxDevNodes)
	}

	for pair := range d.latency {
		if d.region(pair[0]) < 0 || d.region(pair[1]) < 0 {
			return fmt.Errorf("--latency %s:%s: unknown region", pair[0], pair[1])
		}
	}

	if addr, ok := d.mirrors[""]; ok {
		first := d.topology[0].name
		if d.mirrors[first] != "" {
			return fmt.Errorf("--mirror %s: region %s already has a mirror; write REGION=%[1]s", addr, first)
		}
		d.mirrors[first] = addr
		delete(d.mirrors, "")
	}
	for region := range d.mirrors {
		if d.region(region) < 0 {
			return fmt.Errorf("--mirror %s: unknown region", region)
		}
	}
	return nil
}

func (d *devCluster) region(name string) int {
	return slices.IndexFunc(d.topology, func(r devRegion) bool { return r.name == name })
}

// setLatency parses "us-east-1:us-west-1=70ms".
func (d *devCluster) setLatency(s string) error {
	pair, value, ok := strings.Cut(s, "=")
	a, b, ok2 := strings.Cut(pair, ":")
	rtt, err := input.Duration(value)
	twoRegions := ok && ok2 && a != b
	validTime := err == nil && rtt >= 0 && rtt <= 2*time.Second
	if !twoRegions || !validTime {
		return errors.New("want REGION:REGION=70ms, with two different regions and at most 2s")
	}
	d.latency[[2]string{a, b}] = rtt
	d.latency[[2]string{b, a}] = rtt
	return nil
}

// setMirror parses "us-east-1=127.0.0.1:6400". An address without a region is stored under "", for setTopology
// to resolve.
func (d *devCluster) setMirror(s string) error {
	region, addr, named := strings.Cut(s, "=")
	if !named {
		region, addr = "", s
	}
	if named && region == "" || addr == "" {
		return errors.New("want HOST:PORT or REGION=HOST:PORT")
	}
	if region == "" && d.mirrors[""] != "" {
		return errors.New("with several mirrors, write REGION=HOST:PORT")
	}
	d.mirrors[region] = addr
	return nil
}

// run starts the nodes, prints "ready" once every group has a leader, and from then on executes the commands
// read from stdin. It stops the nodes when ctx is done.
func (d *devCluster) run(ctx context.Context, stdin io.Reader) error {
	dir := d.dir
	if dir == "" {
		var err error
		dir, err = os.MkdirTemp("", "phonond-dev-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
	}

	defer func() {
		var wg sync.WaitGroup
		for _, n := range d.nodes {
			wg.Go(func() { n.stop(nodeStopped) })
		}
		wg.Wait()
	}()
	ports := devPorts{first: d.port}
	defer ports.release()
	confs, err := d.configs(dir, &ports)
	if err != nil {
		return err
	}
	d.size = len(confs)
	available := limitHeap(logger(confs[0].Log, d.stderr))
	for _, conf := range confs {
		conf.FitMemory(available / int64(d.size))
		n := &devNode{conf: conf}
		if d.dir == "" {
			n.disk = new(launch.MemoryDisk)
		}
		ports.releaseNode(len(d.nodes))
		if err := d.start(ctx, n); errors.Is(err, syscall.EADDRINUSE) {
			return fmt.Errorf("%w: choose other ports with --port", err)
		} else if err != nil {
			return err
		}
		d.nodes = append(d.nodes, n)
	}

	d.printAddresses()
	fmt.Fprintln(d.stdout, devBanner)
	return d.serve(ctx, stdin)
}

// serve handles the nodes' events and, once the cluster is ready, the commands from stdin.
func (d *devCluster) serve(ctx context.Context, stdin io.Reader) error {
	var commands <-chan string // nil until the cluster is ready
	for {
		select {
		case <-ctx.Done():
			return nil
		case line := <-commands:
			if err := d.execute(ctx, line); err != nil {
				fmt.Fprintln(d.stderr, "phonond dev:", err)
			}
		case e := <-d.events:
			switch n := e.node; {
			case e.running.Err() != nil: // stale event: the node has been stopped since it was sent
			case e.err == nil:
				n.state = nodeRunning
				if commands != nil {
					fmt.Fprintf(d.stdout, "node %s is ready\n", n.conf.Node)
				}
			case errors.Is(e.err, launch.ErrLeft) || errors.Is(e.err, launch.ErrReplaced):
				fmt.Fprintf(d.stdout, "node %s has left the cluster\n", n.conf.Node)
				n.stop(nodeRemoved)
			default:
				return e.err
			}
		}

		if d.count(nodeRemoved) == len(d.nodes) {
			return errors.New("all nodes have left the cluster")
		}
		if commands == nil && d.count(nodeStarting) == 0 {
			fmt.Fprintf(d.stdout, "url      %s\nready\n", d.url()) // tests wait for either line
			commands = readLines(ctx, stdin)
		}
	}
}

func (d *devCluster) url() string {
	var addrs []string
	for _, n := range d.nodes {
		addrs = append(addrs, n.conf.RESP.Listen)
	}
	return "redis://" + strings.Join(addrs, ",")
}

// printAddresses prints where clients reach the nodes, the console, Sentinel and the mirrors.
func (d *devCluster) printAddresses() {
	var sentinels []string
	for _, n := range d.nodes {
		fmt.Fprintf(d.stdout, "node %-14s region %-12s redis-cli -p %s\n", n.conf.Node, n.conf.Region, n.port())
		if addr := n.conf.SentinelAddr(); addr != "" {
			sentinels = append(sentinels, addr)
		}
	}
	first := d.nodes[0].conf
	d.print("console  ", "http://"+first.HTTP.Listen)
	if len(sentinels) > 0 {
		d.print("sentinel ", first.Sentinel.Names[0]+" at "+strings.Join(sentinels, " "))
	}
	for _, r := range d.topology {
		if addr, ok := d.mirrors[r.name]; ok {
			d.print("mirror   ", "from "+r.name+" to the Redis at "+addr)
		}
	}
	if len(d.mirrors) == 0 {
		d.print("mirror   ", "none; --mirror HOST:PORT copies keys to a Redis")
	}
}

// print prints a label, and wraps text to its right.
func (d *devCluster) print(label, text string) {
	fmt.Fprintln(d.stdout, label+cli.Hang(text, len(label), cli.Columns))
}

// count returns the number of nodes in the given state.
func (d *devCluster) count(state nodeState) (count int) {
	for _, n := range d.nodes {
		if n.state == state {
			count++
		}
	}
	return count
}

// quietLog drops the log lines that are no news to the user of a development cluster: Raft's errors about a node that
// the user has stopped, the limit of open files, and a stopping node's own broken connections.
type quietLog struct {
	running context.Context
	io.Writer
}

func (w quietLog) Write(line []byte) (int, error) {
	noise := bytes.Contains(line, []byte(" from=raft")) || bytes.Contains(line, []byte("maxclients has been reduced"))
	if w.running.Err() != nil || noise {
		return len(line), nil
	}
	return w.Writer.Write(line)
}

// configs returns the configuration of every node.
func (d *devCluster) configs(dir string, ports *devPorts) ([]*config.Config, error) {
	var regions config.Regions
	var confs []*config.Config
	for _, r := range d.topology {
		region := config.Region{Name: r.name}
		for i := range r.nodes {
			c := config.Default()
			c.Node = fmt.Sprintf("%s-%d", r.name, i+1)
			c.Region = r.name
			c.DataDir = filepath.Join(dir, c.Node)
			c.SurvivalGoal = d.goal
			c.DefaultPlacement = config.Placement(strings.ToLower(d.keys))
			c.PlacementRules = d.rules
			c.Cluster.Name = "dev"
			c.Reads = strings.ToLower(d.reads)
			for _, rtt := range d.latency {
				c.Raft.ElectionTimeout = max(c.Raft.ElectionTimeout, electionRoundTrips*rtt)
			}

			if err := ports.assign(c, len(confs)); err != nil {
				return nil, err
			}
			c.RESP.CloseOnOutage = d.closing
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
		c.Regions = regions
		c.Mirror = mirrors
		c.Normalize()
	}
	return confs, nil
}
