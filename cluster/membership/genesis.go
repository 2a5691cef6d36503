package membership

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"phonond/cluster/config"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/transport"
	"phonond/fsm/system"
	"phonond/redisproto/command"
)

// Genesis describes how the cluster was made. Every node keeps it: from it follow the first
// configuration of each group, and the secret by which keys are ordered.
type Genesis struct {
	State system.State `json:"state"`
	Seed  [2]uint64    `json:"seed"`
	// Numbers has the numbers of this node's replicas by their groups, if it came with an empty data
	// directory after it had lost one: see package replicas.
	Numbers map[string]uint64 `json:"numbers,omitempty"`
}

// Make makes a cluster of nodes, which begins with these users. It is called once in a cluster's life, on the node whose id
// sorts first.
func Make(conf *config.Config, nodes []system.Node, users map[string]string) (g *Genesis, warnings []string, err error) {
	regions := conf.Homes()
	plan, err := placement.Plan(metadata.Seats(nodes, conf.WitnessRegions, conf.Mirror.Has), regions, conf.SurvivalGoal)
	if err != nil {
		return nil, nil, fmt.Errorf("the cluster cannot be made: %w", err)
	}
	var seed [16]byte
	rand.Read(seed[:]) // never fails
	g = &Genesis{
		State: system.State{
			Features: system.FeatureBase, Name: conf.Cluster.Name, ID: randomHex(16), Epoch: 1,
			Goal: string(conf.SurvivalGoal), Witnesses: conf.WitnessRegions, Nodes: nodes,
		},
		Seed: [2]uint64{binary.BigEndian.Uint64(seed[:8]), binary.BigEndian.Uint64(seed[8:])},
	}
	for _, name := range regions {
		g.State.Regions = append(g.State.Regions, system.Region{Name: name, Epoch: 1})
	}
	placeKeys(&g.State, conf)
	if len(users) > 0 {
		g.State.Users, g.State.Features = users, max(g.State.Features, system.FeatureMembers)
	}
	for _, p := range plan.Groups {
		g.State.Groups = append(g.State.Groups, system.Group{Name: p.Name, Home: p.Home, Voters: p.Voters, Learners: p.Learners, Leaders: p.Leaders})
	}
	return g, plan.Warnings(), nil
}

// placeKeys sets where the keys of a new cluster live. If all of them live in the primary region, they
// are one range of slots, which programs of every release understand.
func placeKeys(s *system.State, conf *config.Config) {
	regions := conf.Homes()
	deal := func(regions []string) (ranges []system.Slots) {
		for _, r := range placement.Slots(regions) {
			ranges = append(ranges, system.Slots(r))
		}
		return ranges
	}
	s.Slots = deal(regions[:1])
	if conf.DefaultPlacement == placement.DefaultSpread {
		s.Slots = deal(regions)
	}
	for _, r := range conf.PlacementRules {
		if r.Region == placement.Everywhere && !slices.Contains(regions, r.Region) {
			s.Everywhere = append(s.Everywhere, r.Prefix)
			continue
		}
		s.Rules = append(s.Rules, system.Rule(r))
		if r.Region == "" {
			s.Spread, s.Features = deal(regions), max(s.Features, system.FeatureSpread)
		}
	}
	if slices.Sort(s.Everywhere); len(s.Everywhere) > 0 { // older programs refuse the configuration
		s.Features = system.FeatureChunks
	}
}

// clusterID returns the cluster's id as package mux needs it.
func (g *Genesis) clusterID() (id transport.ClusterID, err error) {
	b, err := hex.DecodeString(g.State.ID)
	if err != nil || len(b) != len(id) {
		return id, fmt.Errorf("%s: cluster id %q is malformed", genesisFile, g.State.ID)
	}
	copy(id[:], b)
	return id, nil
}

// forNode returns the genesis for another node. A node that has joined a running cluster does not begin
// any group. So it gets the present state, and the numbers of its replicas. A node without such numbers has
// been in the cluster from the beginning, and needs to know how the groups began. If this node has joined
// later, it does not know that, and forNode returns nil.
func (g *Genesis) forNode(s *system.State, node string) *Genesis {
	numbers := map[string]uint64{}
	for _, group := range s.Groups {
		if number := group.Numbers[node]; number != 0 {
			numbers[group.Name] = number
		}
	}
	switch {
	case len(numbers) > 0:
	case g.Numbers == nil:
		return g
	default:
		return nil
	}
	return &Genesis{State: *s, Seed: g.Seed, Numbers: numbers}
}

// Register gives the system group its first state, if it has none, and this node's addresses. It
// returns false if it has to be called again.
func (m *Membership) Register() (done bool) {
	first := m.Genesis.Load().State
	self, err := json.Marshal(m.Self())
	if err != nil {
		panic(err) // this type can always be encoded
	}
	for _, call := range [][]command.Call{metadata.Call("SYS.INIT", first.Encode()), metadata.Call("SYS.NODE", string(self))} {
		replies, err := m.State.Run(m.Tasks.Ctx, placement.System, call)
		if err != nil {
			return false
		}
		if replies[0].IsError() {
			m.Log.Error("the system group refuses this node", "reason", replies[0].Str)
			return true
		}
	}
	return true
}
