package membership

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"phonond/cluster/config"
	"phonond/cluster/identity"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
)

// Genesis records how the cluster was bootstrapped. Every node stores it. It determines each group's initial
// Raft configuration, and holds the secret seed that orders keys.
type Genesis struct {
	State system.State `json:"state"`
	Seed  [2]uint64    `json:"seed"`
	// Numbers holds this node's replica numbers by group, if it joined a running cluster with an empty data
	// directory: see [placement.ReplicaName].
	Numbers map[string]uint64 `json:"numbers,omitempty"`
}

// Bootstrap creates a cluster with the given nodes and initial users. It is called once per cluster, on the
// node whose id sorts first.
func Bootstrap(
	conf *config.Config, nodes []system.Node, users map[string]string,
) (g *Genesis, warnings []string, err error) {
	if err := conf.PlacementRules.CheckNew(); err != nil {
		return nil, nil, fmt.Errorf("bootstrap cluster: %w", err)
	}
	regions := conf.Homes()
	candidates := metadata.PlacementNodes(nodes, conf.WitnessRegions, conf.Mirror.Has)
	plan, err := placement.Plan(candidates, regions, placement.Goal(conf.SurvivalGoal))
	if err != nil {
		return nil, nil, fmt.Errorf("bootstrap cluster: %w", err)
	}

	var seed [16]byte
	rand.Read(seed[:]) // never fails
	g = &Genesis{
		State: system.State{
			Features:  feature.Lowest,
			Name:      conf.Cluster.Name,
			ID:        randomHex(16),
			Epoch:     1,
			Goal:      conf.SurvivalGoal,
			Witnesses: conf.WitnessRegions,
			Nodes:     nodes,
		},
		Seed: [2]uint64{binary.BigEndian.Uint64(seed[:8]), binary.BigEndian.Uint64(seed[8:])},
	}
	for _, name := range regions {
		g.State.Regions = append(g.State.Regions, system.Region{Name: name, Epoch: 1})
	}
	placeKeys(&g.State, conf)
	if len(users) > 0 {
		g.State.Users = users
	}
	for _, p := range plan.Groups {
		g.State.Groups = append(g.State.Groups, system.Group{
			Name:     p.Name,
			Home:     p.Home,
			Voters:   p.Voters,
			Learners: p.Learners,
			Leaders:  p.Leaders,
		})
	}
	return g, plan.Warnings(), nil
}

// placeKeys sets the key placement of a new cluster.
func placeKeys(s *system.State, conf *config.Config) {
	regions := conf.Homes()
	s.Slots = metadata.SlotRanges(regions[:1])
	if conf.DefaultPlacement == config.PlacementSpread {
		s.Slots = metadata.SlotRanges(regions)
	}
	for _, r := range conf.PlacementRules {
		if r.Region == placement.Everywhere && !slices.Contains(regions, r.Region) {
			s.Everywhere = append(s.Everywhere, r.Prefix)
			continue
		}
		s.Rules = append(s.Rules, system.Rule(r))
		if r.Region == "" {
			s.Spread = metadata.SlotRanges(regions)
		}
	}
	slices.Sort(s.Everywhere)
}

// clusterID decodes the cluster id for package transport.
func (g *Genesis) clusterID() (id identity.ClusterID, err error) {
	b, err := hex.DecodeString(g.State.ID)
	if err != nil || len(b) != len(id) {
		return id, fmt.Errorf("%s: cluster id %q is malformed", genesisFile, g.State.ID)
	}
	copy(id[:], b)
	return id, nil
}

// forNode returns the bootstrap record to send to another node. A node that joined a running cluster bootstraps
// no group, so it gets the current metadata and its replica numbers. A founding member needs the original
// record; forNode returns nil if this node joined later and so lacks it.
func (g *Genesis) forNode(s *system.State, node string) *Genesis {
	numbers := map[string]uint64{}
	for _, group := range s.Groups {
		if number := group.Numbers[node]; number != 0 {
			numbers[group.Name] = number
		}
	}
	switch {
	case len(numbers) > 0:
		return &Genesis{State: *s, Seed: g.Seed, Numbers: numbers}
	case g.Numbers == nil:
		return g
	}
	return nil
}

// Register initializes the system group's metadata if necessary, and records this node's addresses there. It
// returns false if it must be retried.
func (m *Membership) Register() (done bool) {
	first := m.Genesis.Load().State
	self, err := json.Marshal(m.Self())
	if err != nil {
		panic(err) // this type always encodes
	}
	calls := [][]command.Call{
		metadata.Call("SYS.INIT", first.Encode()),
		metadata.Call("SYS.NODE", string(self)),
	}
	for _, call := range calls {
		replies, err := m.State.Run(m.Tasks.Ctx, placement.System, call)
		if err != nil {
			return false
		}
		if replies[0].IsError() {
			m.Log.Error("the system group rejected this node's registration", "reason", replies[0].Str)
			return true
		}
	}
	return true
}
