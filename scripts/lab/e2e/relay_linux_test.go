package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

// relayLimit is how long a failed link may keep a node from serving, on an idle machine.
const relayLimit = 10 * time.Second

// startInNamespaces runs the regions a, b and c, of 2+2+1 nodes with TLS, on a network of their own.
func startInNamespaces(t *testing.T) (*proctest.Cluster, *netns.Network) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("network namespaces need root")
	}
	network, err := netns.New()
	must(t, err)
	t.Cleanup(func() { must(t, network.Close()) })
	dir := t.TempDir()
	secrets, err := netns.NewSecrets(dir)
	must(t, err)
	return startCluster(t, proctest.Options{
		Program: program, Dir: dir, Password: secrets.Password,
		Regions: []proctest.Region{{Name: "a", Nodes: 2}, {Name: "b", Nodes: 2}, {Name: "c", Nodes: 1}},
		Flags:   []string{"--survival-goal=region", "--placement-rules=a:=a;b:=b;c:=c"},
		Host: func(node, region string) (h proctest.Host, err error) {
			if err = network.Add(node, "br0"); err != nil {
				return h, err
			}
			h.Enter, h.Move = network.Enter(node), func() (resp, cluster, gossip string, err error) {
				ip, err := network.Move(node)
				return ip + ":6379", ip + ":7379", ip + ":7946", err
			}
			h.Flags, err = secrets.Flags(region, node)
			return h, err
		},
	}), network
}

// directions returns both directions of the links between two sets of regions, each named by one letter.
func directions(c *proctest.Cluster, one, other string) (list []netns.Direction) {
	for _, a := range c.Nodes() {
		for _, b := range c.Nodes() {
			if strings.Contains(one, a.Region) && strings.Contains(other, b.Region) {
				list = append(list, netns.Direction{a.ID, b.ID}, netns.Direction{b.ID, a.ID})
			}
		}
	}
	return list
}

// writeEverywhere writes a value that fills several packets to every group, through each of the nodes.
func writeEverywhere(nodes []*proctest.Node) error {
	return proctest.Parallel(3*len(nodes), func(i int) error {
		node, key := nodes[i/3], fmt.Sprintf("%c:key", 'a'+i%3)
		v, err := node.Call("SET", key, strings.Repeat("x", 4000))
		if err == nil && v.IsError() {
			err = fmt.Errorf("SET %s through %s: %s", key, node.ID, v.Str)
		}
		return err
	})
}

func awaitWarning(t *testing.T, node *proctest.Node, parts ...string) {
	t.Helper()
	until(t, "a warning", func() error {
		status, err := node.Call("PHONON.STATUS")
		var warnings []string
		for _, w := range status.Field("warnings").Elems {
			warnings = append(warnings, w.Str)
			if !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(w.Str, p) }) {
				return nil
			}
		}
		return fmt.Errorf("none of %q has %q (%v)", warnings, parts, err)
	})
}

// The cases share a cluster, because a process can have only one such network.
func TestFailedLinksBetweenRegions(t *testing.T) {
	t.Parallel()
	c, network := startInNamespaces(t)
	t.Run("a third region relays", func(t *testing.T) { checkRelayed(t, c, network) })
	t.Run("leaders leave a region that drops large packets", func(t *testing.T) { checkLargePacketsDropped(t, c, network) })
}

func checkRelayed(t *testing.T, c *proctest.Cluster, network *netns.Network) {
	until(t, "writes", func() error { return writeEverywhere(c.Nodes()) })
	must(t, network.Drop(directions(c, "a", "b")))
	slowdown, began := proctest.NewSlowdown(c.Nodes()...), time.Now()
	until(t, "relayed writes", func() error { return writeEverywhere(c.Nodes()) })
	took := time.Since(began)
	t.Logf("all nodes served all groups after %v", took)
	if took > slowdown.Stretch(relayLimit) {
		t.Errorf("the limit is %v", relayLimit)
	}
	awaitWarning(t, c.Node("b-1"), "link between region a and region b", "c-1")
	must(t, writeEverywhere(c.Nodes()))
	must(t, network.Restore(directions(c, "a", "b")))
}

func checkLargePacketsDropped(t *testing.T, c *proctest.Cluster, network *netns.Network) {
	must(t, c.Node("a-1").TakeLeadership(within(t, timeout), "system"))
	must(t, network.DropLarge(directions(c, "a", "bc")))
	outside := c.Nodes()[2:]
	until(t, "writes outside the region", func() error { return writeEverywhere(outside) })
	until(t, "the leader of system to leave", func() error {
		g, err := outside[0].Group("system")
		if err == nil && (g.Leader == "" || strings.HasPrefix(g.Leader, "a-")) {
			err = fmt.Errorf("the leader is %q", g.Leader)
		}
		return err
	})
	awaitWarning(t, outside[0], "region a", "large packets")
	must(t, network.DropLarge(nil))
	until(t, "writes through all nodes", func() error { return writeEverywhere(c.Nodes()) })
}
