package clients

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"phonond/scripts/harness/proctest"
)

const subscribersSuite = "counting subscribers in cluster mode"

// countingShape is a cluster in which libraries count subscribers.
type countingShape struct {
	name    string
	regions []proctest.Region
	config  string
	// transfers is how often leadership moves on to the first region's next node while the clients are connected.
	transfers int
	long      bool // whether -short leaves it out
}

var countingShapes = []countingShape{
	{name: "no replicas", regions: []proctest.Region{{Name: first, Nodes: 1}}, long: true},
	{name: "two replicas", regions: []proctest.Region{{Name: first, Nodes: 3}}, transfers: 3},
	{
		name:      "two masters",
		regions:   []proctest.Region{{Name: first, Nodes: 2}, {Name: second, Nodes: 2}},
		config:    "default_placement: spread\n",
		transfers: 1,
		long:      true,
	},
}

// countSubscribers checks the libraries that depend on PUBSUB NUMSUB, whether they ask one node, the masters or all
// nodes.
func countSubscribers(ctx context.Context, r *report) error {
	for _, s := range countingShapes {
		if s.long && r.short {
			continue
		}
		o := proctest.Options{
			Program: r.program,
			Regions: s.regions,
			Config:  s.config,
			Flags:   []string{"--resp-cluster-enabled=true"},
		}
		err := proctest.With(ctx, o, func(c *proctest.Cluster) error {
			here := *r
			here.client += ", " + s.name
			here.nodes = proctest.Addrs(c.Nodes())
			return s.check(ctx, &here, c)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

func (s countingShape) check(ctx context.Context, r *report, c *proctest.Cluster) error {
	if err := s.awaitTopology(ctx, c); err != nil {
		return err
	}
	// Of several masters, only one can report the total, because cluster clients add up their replies. The others
	// cannot tell a plain client from those.
	masters := len(s.regions)
	if masters == 1 {
		if err := program("/usr/bin/python3", "python/subscriptionlock.py")(ctx, r); err != nil {
			return err
		}
	}
	args := append([]string{filepath.Join(r.programs, "node/socketiocount.mjs")}, r.nodes...)
	cmd := exec.CommandContext(ctx, "node", args...)
	cmd.Env = append(os.Environ(), fmt.Sprint("MASTERS=", masters), fmt.Sprint("TRANSFERS=", s.transfers))
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	return r.follow(ctx, cmd, map[string]func() error{"transfer": func() error {
		if err := transferLeadership(ctx, c); err != nil {
			return err
		}
		_, err := fmt.Fprintln(in, "transferred")
		return err
	}})
}

// transferLeadership makes the first region's next node its leader, and waits until all nodes know.
func transferLeadership(ctx context.Context, c *proctest.Cluster) error {
	nodes := c.Nodes()
	leader, err := nodes[0].Leader(ctx, first, nil)
	if err != nil {
		return err
	}
	home := slices.DeleteFunc(slices.Clone(nodes), func(n *proctest.Node) bool { return n.Region != first })
	next := home[(slices.Index(home, leader)+1)%len(home)]
	if err := next.TakeLeadership(ctx, first); err != nil {
		return err
	}
	for _, n := range nodes {
		if _, err := n.Leader(ctx, first, leader); err != nil {
			return err
		}
	}
	return nil
}

// awaitTopology waits until every node's CLUSTER SLOTS has all nodes, and a master for each region. A client that
// connected earlier would not know the replicas.
func (s countingShape) awaitTopology(ctx context.Context, c *proctest.Cluster) error {
	return proctest.Within(ctx, recoveryTimeout, func() error {
		for _, n := range c.Nodes() {
			slots, err := n.Call("CLUSTER", "SLOTS")
			if err != nil {
				return err
			}
			// A range is its first slot, its last slot, the master and the replicas. A node's second field is its port.
			masters, nodes := map[int64]bool{}, map[int64]bool{}
			for _, slotRange := range slots.Elems {
				masters[slotRange.Elems[2].Elems[1].Int] = true
				for _, node := range slotRange.Elems[2:] {
					nodes[node.Elems[1].Int] = true
				}
			}
			if len(masters) != len(s.regions) || len(nodes) != len(c.Nodes()) {
				return fmt.Errorf("%s lists %d masters among %d nodes", n.ID, len(masters), len(nodes))
			}
		}
		return nil
	})
}
