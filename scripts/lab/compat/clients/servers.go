package clients

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// The regions of the cluster, each with two nodes. Clients connect to the second one.
const (
	first  = "us-east-1"
	second = "us-west-1"
)

// startTimeout is how long servers may take to start.
const startTimeout = 60 * time.Second

// servers has the servers that clients use.
type servers struct {
	program string   // the path of phonond
	nodes   []string // node addresses, in the order that [report] expects
	stop    func()
	logs    func() string
}

// startCluster builds phonond and starts a cluster with its data below dir. The flags are for all nodes.
func startCluster(ctx context.Context, dir string, flags ...string) (*servers, error) {
	built, err := proctest.Build(ctx, dir) // build before the start timeout runs: a first build takes minutes
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	c, err := proctest.Start(ctx, proctest.Options{
		Program: built,
		Dir:     dir,
		Regions: []proctest.Region{{Name: first, Nodes: 2}, {Name: second, Nodes: 2}},
		Flags:   flags,
	})
	if err != nil {
		return nil, err
	}
	s := &servers{program: built, stop: func() { c.Close() }, logs: func() string { return crashes(c) + c.Logs() }}
	follower, err := follower(ctx, c)
	if err != nil {
		s.stop()
		return nil, err
	}
	s.nodes = []string{follower.RESP}
	for _, n := range slices.Backward(c.Others(follower)) {
		s.nodes = append(s.nodes, n.RESP)
	}
	return s, nil
}

// crashLength is how many bytes of the message of a crashed node are shown.
const crashLength = 4 << 10

// crashes returns the panic messages of crashed nodes. The tail of their logs would show only goroutine stacks.
func crashes(c *proctest.Cluster) string {
	var b strings.Builder
	for _, n := range c.Nodes() {
		log := n.Log()
		if at := regexp.MustCompile(`(?m)^(panic|fatal error|runtime: .*exceeds.*):`).FindStringIndex(log); at != nil {
			fmt.Fprintf(&b, "--- node %s crashed\n%.*s\n", n.ID, crashLength, log[at[0]:])
		}
	}
	return b.String()
}

// follower returns a node of the second region that leads no group.
func follower(ctx context.Context, c *proctest.Cluster) (found *proctest.Node, err error) {
	err = proctest.Until(ctx, func() error {
		groups, err := c.Nodes()[0].Groups()
		if err != nil {
			return err
		}
		i := slices.IndexFunc(c.Nodes(), func(n *proctest.Node) bool {
			return n.Region == second && !slices.ContainsFunc(groups, func(g proctest.Group) bool {
				return g.Leader == n.ID || g.Leader == ""
			})
		})
		if i < 0 {
			return fmt.Errorf("every node of %s leads a group", second)
		}
		found = c.Nodes()[i]
		return nil
	})
	return found, err
}

// startRedis starts a redis-server instead of a cluster.
func startRedis(ctx context.Context, dir string) (*servers, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	r, err := proctest.StartRedis(ctx, dir)
	if err != nil {
		return nil, err
	}
	return &servers{nodes: []string{r.Addr}, stop: func() { r.Kill() }, logs: func() string { return "" }}, nil
}
