package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"

	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

// The ways in which a library finds the nodes.
const (
	sentinelMode = "sentinel"
	clusterMode  = "cluster"
)

// masterName is the default of sentinel.names.
const masterName = "mymaster"

// testbed is a cluster with a password, and otherwise default settings.
type testbed struct {
	*proctest.Cluster
	mode      string
	programs  string    // the directory of programs in other languages
	libraries []library // what startClients starts
	secrets   *netns.Secrets
	network   *netns.Network    // nil if the nodes run on loopback
	sentinels map[string]string // sentinel addresses by node ID
	starts    int               // calls of startClients, which gives each client a new key
}

// withTestbed starts a testbed of three nodes, calls use, and removes the testbed. Partitions need namespaces.
func withTestbed(ctx context.Context, r *report, mode string, namespaces bool, use func(*testbed) error) error {
	return withTestbedOf(ctx, r, proctest.Options{Regions: []proctest.Region{{Name: first, Nodes: 3}}}, mode, namespaces, use)
}

// withTestbedOf is like withTestbed, with the regions and the configuration of o.
func withTestbedOf(ctx context.Context, r *report, o proctest.Options, mode string, namespaces bool, use func(*testbed) error) (err error) {
	t := &testbed{mode: mode, programs: r.programs, libraries: libraries, sentinels: map[string]string{}}
	dir, err := os.MkdirTemp(r.dir, "")
	if err != nil {
		return err
	}
	t.secrets, err = netns.NewSecrets(dir)
	if err != nil {
		return err
	}
	if namespaces {
		t.network, err = netns.New()
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, t.network.Close()) }()
	}
	o.Program = r.program
	o.Host = t.host
	o.Password = t.secrets.Password
	return proctest.With(ctx, o, func(c *proctest.Cluster) error {
		t.Cluster = c
		return use(t)
	})
}

func (t *testbed) host(node, region string) (h proctest.Host, err error) {
	if t.network == nil {
		t.sentinels[node], err = proctest.FreeAddr()
		if err != nil {
			return h, err
		}
	} else {
		if err := t.network.Add(node, "br0"); err != nil {
			return h, err
		}
		ip, err := t.network.Move(node)
		if err != nil {
			return h, err
		}
		h.Enter = t.network.Enter(node)
		t.sentinels[node] = ip + ":26379"
		h.Move = func() (resp, cluster, gossip string, err error) {
			return ip + ":6379", ip + ":7379", ip + ":7946", nil
		}
	}
	flag := "--resp-cluster-enabled=true"
	if t.mode == sentinelMode {
		flag = "--sentinel-listen=" + t.sentinels[node]
	}
	h.Flags, err = t.secrets.Flags(region, node)
	h.Flags = append(h.Flags, flag)
	return h, err
}

func (t *testbed) leader(ctx context.Context) (*proctest.Node, error) {
	return t.Nodes()[0].Leader(ctx, first, nil)
}

// master waits until all sentinels name the leader, and returns it.
func (t *testbed) master(ctx context.Context) (leader *proctest.Node, err error) {
	err = proctest.Within(ctx, recoveryTimeout, func() error {
		if leader, err = t.leader(ctx); err != nil {
			return err
		}
		for id, addr := range t.sentinels {
			v, err := proctest.Call(addr, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", masterName)
			if err != nil {
				return fmt.Errorf("sentinel of %s: %w", id, err)
			}
			if len(v.Elems) != 2 || net.JoinHostPort(v.Elems[0].Str, v.Elems[1].Str) != leader.RESP {
				return fmt.Errorf("sentinel of %s names %v, but the leader is at %s", id, v, leader.RESP)
			}
		}
		return nil
	})
	return leader, err
}

// stored reads a counter through any running node.
func (t *testbed) stored(key string) (int64, error) {
	n := t.Nodes()[slices.IndexFunc(t.Nodes(), (*proctest.Node).Running)]
	v, err := n.Call("INCRBY", key, "0")
	return v.Int, err
}

func (t *testbed) kill(_ context.Context, n *proctest.Node) error { return n.Kill() }

func (t *testbed) terminate(ctx context.Context, n *proctest.Node) error {
	_, _, err := n.Terminate(ctx)
	return err
}

func (t *testbed) restart(ctx context.Context, n *proctest.Node) error {
	if err := n.StartAndWait(ctx); err != nil {
		return err
	}
	return t.awaitCatchUp(ctx, n)
}

// isolate drops all packets between a node and its peers. Clients still reach it.
func (t *testbed) isolate(_ context.Context, n *proctest.Node) error {
	return t.network.Drop(t.links(n))
}

func (t *testbed) heal(ctx context.Context, n *proctest.Node) error {
	if err := t.network.Restore(t.links(n)); err != nil {
		return err
	}
	return t.awaitCatchUp(ctx, n)
}

// awaitCatchUp waits until a node has applied what the others had at the call. Otherwise the next fault would leave
// only one working replica.
func (t *testbed) awaitCatchUp(ctx context.Context, n *proctest.Node) error {
	var want int64
	return proctest.Within(ctx, recoveryTimeout, func() error {
		replicas, err := t.Others(n)[0].Replicas()
		if err != nil {
			return err
		}
		var own, highest int64
		for _, r := range replicas {
			if r.Group == first {
				highest = max(highest, r.Index)
				if r.Node == n.ID {
					own = r.Index
				}
			}
		}
		want = cmp.Or(want, highest)
		if own == 0 || own < want {
			return fmt.Errorf("%s has applied entry %d, want %d", n.ID, own, want)
		}
		return nil
	})
}

func (t *testbed) links(n *proctest.Node) (list []netns.Direction) {
	for _, peer := range t.Others(n) {
		list = append(list, netns.Direction{n.ID, peer.ID}, netns.Direction{peer.ID, n.ID})
	}
	return list
}
