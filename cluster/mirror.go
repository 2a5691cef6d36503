package cluster

import (
	"time"

	"phonond/cluster/group"
	"phonond/cluster/metadata"
	"phonond/cluster/mirror"
	"phonond/cluster/placement"
	"phonond/fsm"
)

// mirrorKeys is how many changed keys a group remembers while the region's Redis does not accept them;
// that many take about 50 MiB. After more changes, all keys are compared instead.
const mirrorKeys = 1 << 18

// findMirror reads the configuration of this region's mirror, if there is one.
func (n *Node) findMirror() error {
	m, tls, err := n.cfg.Config.OwnMirror()
	if m == nil || err != nil {
		return err
	}
	n.target = &mirror.Target{
		Addresses: m.Addresses, Username: m.Username, Password: string(m.Password), TLS: tls,
		Databases: m.Databases, Include: m.Include, Exclude: m.Exclude, Prefix: m.Prefix, RateLimit: m.RateLimit,
	}
	return nil
}

// openMirror makes the mirror. openGroup adds the groups to it.
func (n *running) openMirror() (err error) {
	if n.target == nil {
		return nil
	}
	n.mirror, err = mirror.New(mirror.Config{
		Cluster: n.state.Load().ID, Node: n.self.ID, Target: *n.target, Layout: mirrorLayout{n.Node}, Log: n.log,
	})
	return err
}

// mirrorLayout implements [mirror.Layout].
type mirrorLayout struct{ node *Node }

func (l mirrorLayout) Groups() []string        { return l.node.state.Load().RegionNames() }
func (l mirrorLayout) Owner(key []byte) string { return l.node.table.Load().Region(key) }
func (l mirrorLayout) Moving() bool            { return l.node.table.Load().Moving() }

// mirrorSource implements [mirror.Source].
type mirrorSource struct {
	*group.Group
	node   *Node
	opened time.Time
}

// SinceLeader counts from the opening of a replica that has never heard from a leader.
func (s mirrorSource) SinceLeader() time.Duration {
	if d := s.LastContact(); d >= 0 {
		return d
	}
	return time.Since(s.opened)
}

// Life returns the first replica number of the group's present life. An outdated replica returns its own number, which is
// outdated as a life, too.
func (s mirrorSource) Life() uint64 {
	state := s.node.state.Load()
	if g := state.Group(s.Name()); g != nil && !metadata.Outdated(state, s.Name(), s.Replica()) {
		return g.Born
	}
	return placement.ReplicaNumber(s.Replica())
}

func (s mirrorSource) Outdated(life uint64) bool {
	return metadata.Outdated(s.node.state.Load(), s.Name(), placement.ReplicaName(s.node.self.ID, life))
}

// changes returns the list in which a data group's machine notes changed keys for the mirror. It is nil
// without a mirror.
func (n *running) changes() *fsm.Changes {
	if n.mirror == nil {
		return nil
	}
	return fsm.NewChanges(n.mirror.Wanted, mirrorKeys)
}

// mirrorStatus returns the state of each copy that this node makes, or would take over.
func (n *running) mirrorStatus() []mirror.Status {
	if n.mirror == nil {
		return nil
	}
	return n.mirror.Status()
}

// mirrors reports whether a region has a mirror, by this node's configuration.
func (n *Node) mirrors(region string) bool {
	_, ok := n.cfg.Config.Mirror[region]
	return ok
}
