package proctest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Group is a Raft group's status, as one node reports it.
type Group struct {
	Name   string
	Leader string // node ID of the leader; "" if there is none
	Voters []string
}

// Replica is the state of one replica.
type Replica struct {
	Group, Node string
	Index       int64  // the index of the last applied entry
	Digest      string // hash of the state machine's state at Index
}

// Groups returns all groups as this node reports them.
func (n *Node) Groups() ([]Group, error) {
	v, err := n.Call("PHONON.GROUPS")
	if err != nil {
		return nil, err
	}
	var list []Group
	for _, e := range v.Elems {
		g := Group{Name: e.Field("group").Str, Leader: e.Field("leader").Str}
		for _, r := range e.Field("replicas").Elems {
			if r.Field("suffrage").Str == "voter" {
				g.Voters = append(g.Voters, r.Field("node").Str)
			}
		}
		list = append(list, g)
	}
	return list, nil
}

// AddrOf returns the cluster address that this node has on record for node id.
func (n *Node) AddrOf(id string) (string, error) {
	v, err := n.Call("PHONON.MEMBERS")
	if err != nil {
		return "", err
	}
	for _, e := range v.Elems {
		if e.Field("id").Str == id {
			return e.Field("cluster_addr").Str, nil
		}
	}
	return "", fmt.Errorf("node %s does not list member %s", n.ID, id)
}

// Group returns one group as this node reports it.
func (n *Node) Group(name string) (Group, error) {
	list, err := n.Groups()
	if err != nil {
		return Group{}, err
	}
	i := slices.IndexFunc(list, func(g Group) bool { return g.Name == name })
	if i < 0 {
		return Group{}, fmt.Errorf("node %s does not list group %s", n.ID, name)
	}
	return list[i], nil
}

// errNoLeader is returned if a group has no leader, or not the expected one.
var errNoLeader = errors.New("has no leader")

// Leader waits until this node reports a leader of the group other than the excluded node, and returns it.
func (n *Node) Leader(ctx context.Context, group string, not *Node) (*Node, error) {
	var leader *Node
	err := Until(ctx, func() error {
		g, err := n.Group(group)
		if err != nil {
			return err
		}
		leader = n.cluster.Node(g.Leader)
		if leader == nil || leader == not {
			leader = nil
			return fmt.Errorf("group %s %w", group, errNoLeader)
		}
		return nil
	})
	return leader, err
}

// TakeLeadership transfers leadership of a group to this node, and waits until it leads. It retries, since a
// transfer can fail legitimately, for example during an election.
func (n *Node) TakeLeadership(ctx context.Context, group string) error {
	return Until(ctx, func() error {
		if _, err := n.Call("PHONON.TRANSFER-LEADER", group, n.ID); err != nil {
			return err
		}
		g, err := n.Group(group)
		if err == nil && g.Leader != n.ID {
			err = fmt.Errorf("group %s is led by %q, not by %s", group, g.Leader, n.ID)
		}
		return err
	})
}

// Replicas returns the state of all replicas that this node can reach.
func (n *Node) Replicas() ([]Replica, error) {
	v, err := n.Call("PHONON.DIGEST")
	if err != nil {
		return nil, err
	}
	var list []Replica
	for _, e := range v.Elems {
		list = append(list, Replica{
			Group:  e.Field("group").Str,
			Node:   e.Field("node").Str,
			Index:  e.Field("index").Int,
			Digest: e.Field("digest").Str,
		})
	}
	return list, nil
}

// errDiverged is returned if two replicas have different digests at the same index.
var errDiverged = errors.New("replicas differ at the same index")

// AwaitConvergence waits until all voters answer and all replicas of each group have applied the same index,
// and returns the replicas. It fails immediately if their digests differ at that index.
func (c *Cluster) AwaitConvergence(ctx context.Context) ([]Replica, error) {
	var list []Replica
	var diverged error
	err := Until(ctx, func() (err error) {
		if list, err = c.nodes[0].Replicas(); err != nil {
			return err
		}
		byGroup := map[string][]Replica{}
		for _, r := range list {
			byGroup[r.Group] = append(byGroup[r.Group], r)
		}
		groups, err := c.nodes[0].Groups()
		if err != nil {
			return err
		}
		for _, g := range groups {
			rs := byGroup[g.Name]
			if len(rs) < len(g.Voters) {
				return fmt.Errorf("group %s: %d of %d voters answer", g.Name, len(rs), len(g.Voters))
			}
			for _, r := range rs {
				switch first := rs[0]; {
				case r.Index != first.Index:
					return fmt.Errorf("group %s: %s is at entry %d, %s at %d", g.Name, first.Node, first.Index, r.Node, r.Index)
				case r.Digest != first.Digest:
					diverged = fmt.Errorf("%w: %s", errDiverged, describe(rs))
					return nil
				}
			}
		}
		return nil
	})
	return list, errors.Join(err, diverged)
}

func describe(rs []Replica) string {
	var parts []string
	for _, r := range rs {
		parts = append(parts, fmt.Sprintf("%s on %s: %d %s", r.Group, r.Node, r.Index, r.Digest))
	}
	return strings.Join(parts, ", ")
}

// LocalReads returns the number of reads that replicas served locally, by the clients' region. It covers only
// the nodes that n can reach, each since its last start.
func (n *Node) LocalReads() (map[string]int64, error) {
	v, err := n.Call("PHONON.REGIONS")
	reads := map[string]int64{}
	for _, region := range v.Elems {
		reads[region.Field("name").Str] = region.Field("everywhere_reads").Int
	}
	return reads, err
}

// AwaitLatestFeatures waits until the cluster has reached the highest feature level that this node supports.
// From then on, older releases cannot run in the cluster.
func (n *Node) AwaitLatestFeatures(ctx context.Context) error {
	return Until(ctx, func() error {
		v, err := n.Call("PHONON.UPGRADE", "STATUS")
		if err == nil && v.Field("features").Int < v.Field("newest").Int {
			err = fmt.Errorf("the cluster is still at feature level %d", v.Field("features").Int)
		}
		return err
	})
}
