// Package proctest runs clusters of real phonond processes for tests. It builds the program once,
// and starts nodes on free loopback ports with their data in temporary directories, or on hosts that
// the caller provides. Tests can kill nodes and start them again, with their old addresses or new
// ones. If a test fails, it shows the logs.
//
// The tests beside it and the programs in scripts/lab use the package. It uses only this machine,
// never ends a process that it did not start, and never waits without a deadline.
package proctest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// Region is a region with its number of nodes.
type Region struct {
	Name  string
	Nodes int
}

// Options are the settings of a cluster.
type Options struct {
	Program string // from [Build]
	Dir     string // an existing directory for data, configuration and logs
	Regions []Region
	// Config is added to the configuration file of every node: whole lines of YAML.
	Config string
	// Flags are given to every node, besides its configuration file.
	Flags []string
	// Host returns where a node runs. Default: on this machine's loopback.
	Host func(node, region string) (Host, error)
	// Password is the password of the clients. Default: none.
	Password string
}

// Host is the place where a node runs, for example a network namespace and a file system of its
// own. The zero value is this machine's loopback and a directory below [Options.Dir].
type Host struct {
	// DataDir is the node's data directory.
	DataDir string
	// Move returns new addresses for the node: for clients, for nodes, and for gossip.
	Move func() (resp, cluster, gossip string, err error)
	// HTTP is the address for probes and metrics of a host with Move. Default: on its loopback.
	HTTP string
	// Enter is the beginning of a command line that runs the rest of it on the host. It must
	// replace itself by that command and keep the process id, as nsenter does.
	Enter []string
	// Flags are given to this node only.
	Flags []string
}

// Cluster is a cluster of processes. Only one goroutine at a time may start and stop them.
type Cluster struct {
	opts  Options
	nodes []*Node
	mu    sync.Mutex // guards the nodes' addresses, which may be read while nodes move
}

// New prepares a cluster. It starts nothing.
func New(o Options) (*Cluster, error) {
	if requestTimeout != "" {
		o.Flags = append([]string{"--request-timeout=" + requestTimeout}, o.Flags...)
	}
	c := &Cluster{opts: o}
	for _, r := range o.Regions {
		for i := range r.Nodes {
			if _, err := c.add(fmt.Sprintf("%s-%d", r.Name, i+1), r.Name); err != nil {
				return nil, err
			}
		}
	}
	return c, c.configure()
}

// configure writes the configuration of every node.
func (c *Cluster) configure() error {
	for _, n := range c.nodes {
		if err := n.configure(c.regions()); err != nil {
			return err
		}
	}
	return nil
}

// regions returns the list of regions as it is written in a configuration.
func (c *Cluster) regions() string {
	var names []string
	hosts := map[string][]string{}
	for _, n := range c.nodes {
		if hosts[n.Region] == nil {
			names = append(names, n.Region)
		}
		hosts[n.Region] = append(hosts[n.Region], `"`+n.Cluster+`"`)
	}
	var b strings.Builder
	for _, name := range names {
		fmt.Fprintf(&b, "  %s: [%s]\n", name, strings.Join(hosts[name], ", "))
	}
	return b.String()
}

// Add prepares a further node, in a region that may be new. Its configuration lists the nodes of the
// cluster and itself. The other nodes learn of it only when it has joined.
func (c *Cluster) Add(id, region string) (*Node, error) {
	n, err := c.add(id, region)
	if err != nil {
		return nil, err
	}
	return n, n.configure(c.regions())
}

func (c *Cluster) add(id, region string) (*Node, error) {
	n := &Node{ID: id, Region: region, DataDir: filepath.Join(c.opts.Dir, id), Program: c.opts.Program, name: id, cluster: c}
	c.nodes = append(c.nodes, n)
	return n, n.assignHost()
}

// Forget removes a node that has left and does not run any more.
func (c *Cluster) Forget(gone *Node) {
	c.nodes = slices.DeleteFunc(c.nodes, func(n *Node) bool { return n == gone })
}

// Nodes returns the nodes by region.
func (c *Cluster) Nodes() []*Node { return c.nodes }

// Node returns the node with an id, nil if there is none.
func (c *Cluster) Node(id string) *Node {
	for _, n := range c.nodes {
		if n.ID == id {
			return n
		}
	}
	return nil
}

// Others returns all nodes but one.
func (c *Cluster) Others(not *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *Node) bool { return n == not })
}

// Start starts every node that does not run, and waits until all are ready.
func (c *Cluster) Start(ctx context.Context) error {
	for _, n := range c.nodes {
		if n.Running() {
			continue
		}
		if err := n.Start(); err != nil {
			return err
		}
	}
	for _, n := range c.nodes {
		if err := n.Ready(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Move gives new addresses to nodes that do not run, and writes them into the configuration of all
// nodes. Running nodes keep the addresses that they have read.
func (c *Cluster) Move(nodes ...*Node) error {
	for _, n := range nodes {
		if n.Running() {
			return fmt.Errorf("node %s runs: it cannot be moved", n.ID)
		}
		if err := n.assignAddrs(); err != nil {
			return err
		}
	}
	return c.configure()
}

// Kill kills several nodes at the same time.
func (c *Cluster) Kill(nodes ...*Node) error {
	var errs []error
	for _, n := range nodes {
		if n.Running() {
			errs = append(errs, n.process.cmd.Process.Kill())
		}
	}
	for _, n := range nodes {
		errs = append(errs, n.Kill())
	}
	return errors.Join(errs...)
}

// Close kills all running nodes.
func (c *Cluster) Close() error { return c.Kill(c.nodes...) }

// logTail is how many bytes of each log are shown.
const logTail = 8 << 10

// Logs returns the end of every node's log.
func (c *Cluster) Logs() string {
	var b strings.Builder
	for _, n := range c.nodes {
		text := n.Log()
		if len(text) > logTail {
			text = "..." + text[len(text)-logTail:]
		}
		fmt.Fprintf(&b, "--- log of %s (RESP %s, cluster %s)\n%s\n", n.ID, n.RESP, n.Cluster, text)
	}
	return b.String()
}

// environ returns the environment for a node, without the variables that phonond reads as settings. Only the address for HTTP is
// one, because older releases refuse that setting in a file.
func environ(http string) []string {
	list := []string{"PHONOND_HTTP_LISTEN=" + http}
	for _, e := range os.Environ() {
		if !strings.HasPrefix(e, "PHONOND_") {
			list = append(list, e)
		}
	}
	return list
}

// Start prepares a cluster, starts it, and waits until all nodes are ready. An error includes their logs.
func Start(ctx context.Context, o Options) (*Cluster, error) {
	c, err := New(o)
	if err != nil {
		return nil, err
	}
	if err := c.Start(ctx); err != nil {
		c.Close()
		return nil, fmt.Errorf("%w\n%s", err, c.Logs())
	}
	return c, nil
}

// With starts a cluster in a temporary directory, calls use, and removes the cluster. It builds phonond
// unless o.Program is set. An error includes the nodes' logs.
func With(ctx context.Context, o Options, use func(*Cluster) error) (err error) {
	if o.Dir, err = os.MkdirTemp("", "phonond-"); err != nil {
		return err
	}
	defer os.RemoveAll(o.Dir)
	if o.Program == "" {
		if o.Program, err = Build(ctx, o.Dir); err != nil {
			return err
		}
	}
	c, err := Start(ctx, o)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := use(c); err != nil {
		return fmt.Errorf("%w\n%s", err, c.Logs())
	}
	return nil
}

// Dir returns [Options.Dir], in which callers may keep files of their own.
func (c *Cluster) Dir() string { return c.opts.Dir }

// Addrs returns the client addresses of nodes.
func Addrs(nodes []*Node) (addrs []string) {
	for _, n := range nodes {
		addrs = append(addrs, n.Addr())
	}
	return addrs
}
