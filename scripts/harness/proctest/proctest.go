// Package proctest runs clusters of real phonond processes, for the product's tests and for the lab. It builds
// the binary, starts nodes on free loopback ports or on hosts that the caller provides, and kills and restarts
// them with the same or new addresses. It also has the clients, load generators and polling helpers that the
// scenarios share.
//
// It uses only this machine, and never kills a process that it did not start.
package proctest

import (
	"context"
	"crypto/tls"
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
	Program string // path of phonond, see [Build]
	Dir     string // an existing directory for data, configuration and logs
	Regions []Region
	// Config is added to the configuration file of every node: whole lines of YAML.
	Config string
	// Flags are passed to every node on its command line.
	Flags []string
	// Host returns where a node runs. Default: on this machine's loopback.
	Host func(node, region string) (Host, error)
	// Password is the password with which [Node.Dial] authenticates, if any.
	Password string
	// TLS is the configuration with which [Node.Dial] connects, if the client ports have TLS.
	TLS *tls.Config
}

// Host describes where a node runs, such as a network namespace with its own file system. The zero value means
// loopback and a directory below [Options.Dir].
type Host struct {
	// DataDir is the node's data directory.
	DataDir string
	// Move assigns and returns new client, cluster and gossip addresses for the node.
	Move func() (resp, cluster, gossip string, err error)
	// HTTP is the address for probes and metrics if Move is set. It defaults to the host's loopback.
	HTTP string
	// Enter is a command prefix that runs the rest of the command line on the host. It must exec that command
	// and so keep the process ID, as nsenter does.
	Enter []string
	// Flags are given to this node only.
	Flags []string
}

// Cluster is a cluster of processes. Only one goroutine at a time may start and stop them.
type Cluster struct {
	opts  Options
	nodes []*Node
	mu    sync.Mutex // guards the nodes' addresses, which Move changes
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

// regions returns the YAML list of regions for the configuration file.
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

// Add prepares an additional node, possibly in a new region, without starting it. Only its own configuration
// lists it: the other nodes learn of it when it joins.
func (c *Cluster) Add(id, region string) (*Node, error) {
	n, err := c.add(id, region)
	if err != nil {
		return nil, err
	}
	return n, n.configure(c.regions())
}

func (c *Cluster) add(id, region string) (*Node, error) {
	n := &Node{
		ID:      id,
		Region:  region,
		DataDir: filepath.Join(c.opts.Dir, id),
		Program: c.opts.Program,
		name:    id,
		cluster: c,
	}
	c.nodes = append(c.nodes, n)
	return n, n.assignHost()
}

// Forget removes a stopped node that has left the cluster.
func (c *Cluster) Forget(gone *Node) {
	c.nodes = slices.DeleteFunc(c.nodes, func(n *Node) bool { return n == gone })
}

// Nodes returns all nodes, ordered by region.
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

// Others returns all nodes except the given one.
func (c *Cluster) Others(not *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *Node) bool { return n == not })
}

// Start starts every stopped node, and waits until all nodes are ready.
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

// Move gives stopped nodes new addresses, and rewrites every node's configuration. Running nodes do not reread
// it.
func (c *Cluster) Move(nodes ...*Node) error {
	for _, n := range nodes {
		if n.Running() {
			return fmt.Errorf("cannot move node %s while it is running", n.ID)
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

// environ returns a node's environment, without inherited PHONOND_ settings. It sets the HTTP address there
// because older releases reject that setting in the configuration file.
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
	o.Dir, err = os.MkdirTemp("", "phonond-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(o.Dir)
	if o.Program == "" {
		o.Program, err = Build(ctx, o.Dir)
		if err != nil {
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
