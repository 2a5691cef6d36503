// Package system is the state of the system group: the nodes and regions of the cluster, the slots
// that each region owns, and the nodes that should have replicas of each group. The state is small
// and rarely written. Every node has a replica and acts on it. The commands here extend those of
// package fsm. Only nodes send them, from package cluster.
package system

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Features is the highest level of formats and commands that this program supports. A cluster works
// at the level in its state, which is raised only when all nodes support the new level.
const Features = FeatureMerge

// The levels. A new cluster starts at the highest level that all of its nodes support.
const (
	FeatureBase   = 1
	FeatureSpread = 2 // rules may spread keys over the regions, see [State.Spread]
	// FeatureMembers: replicas may have numbers, and the commands that only newer releases know may be
	// in the logs of all groups.
	FeatureMembers = command.LevelVersionGated
	// FeatureRepair: the logs and the states of all groups may have what release 0.2.0 does not know.
	FeatureRepair = 4
	// FeatureMerge: the logs and the states of all groups may have what release b77a793 does not know, such as
	// REF.MERGE and its receipts.
	FeatureMerge = command.LevelMerge
)

// State is the state of the system group.
type State struct {
	Features  int      `json:"features"`
	Name      string   `json:"name"`
	ID        string   `json:"id"` // 32 hexadecimal digits
	Epoch     uint64   `json:"epoch"`
	Goal      string   `json:"goal"`
	Regions   []Region `json:"regions"`
	Witnesses []string `json:"witnesses,omitempty"`
	Nodes     []Node   `json:"nodes"`
	// Slots says which region has the keys to which no rule applies. A single region may own all
	// slots.
	Slots []Slots `json:"slots"`
	Rules []Rule  `json:"rules,omitempty"`
	// Spread says which region has the keys to which a rule without a region applies. It needs
	// [FeatureSpread].
	Spread []Slots `json:"spread,omitempty"`
	Groups []Group `json:"groups"`
	// Everywhere has the prefixes of the keys that are read in every region, sorted. It needs [FeatureRepair].
	Everywhere []string `json:"everywhere,omitempty"`
	// Settings are the settings that all nodes share, by name.
	Settings map[string]string `json:"settings,omitempty"`
	// Users are the rules of the users, by name: see package redisproto/acl. They need [FeatureMembers].
	Users map[string]string `json:"users,omitempty"`
	// Libraries are the libraries of functions, sorted by name. They need [FeatureMembers].
	Libraries []Library `json:"libraries,omitempty"`
	// LastNumber is the highest number that a replica was ever given, see [Group.Numbers].
	LastNumber uint64 `json:"last_number,omitempty"`
	// Void has numbers that no replica may have: when the system group was recovered, the majority that it had lost may have
	// given them to replicas.
	Void []Numbers `json:"void,omitempty"`
	// Gone has the seats that were taken from lost and removed nodes, the oldest first. A node with such
	// a seat must stay off.
	Gone []Seat `json:"gone,omitempty"`
	// Move is set while keys are moved between groups, because operators have changed where keys live.
	Move *Move `json:"move,omitempty"`
	// LastMove is the number of the latest move.
	LastMove uint64 `json:"last_move,omitempty"`
}

// Numbers is a range of the numbers of replicas.
type Numbers struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

// Seat is a data directory that belongs to the cluster.
type Seat struct {
	Node string `json:"node"`
	Mark string `json:"mark"` // as in [Node.Seat]
}

// Region is a region that owns keys, in the group with its name.
type Region struct {
	Name  string `json:"name"`
	Epoch uint64 `json:"epoch"` // to be raised when the region's group is restored from a backup
	// Removed is set when the region was removed, or became a witness. Its keys stay in the group with its name,
	// which has another home then.
	Removed bool `json:"removed,omitempty"`
}

// Node is a node and its place in the cluster.
type Node struct {
	ID     string `json:"id"`
	Region string `json:"region"`
	// Seat is a random number that the node has created with its data directory. If a node comes
	// back with the same id and another number, it has lost its data directory, and with it its
	// votes.
	Seat string `json:"seat"`
	// Incarnation counts the node's starts. A description of the node with a higher number is
	// newer.
	Incarnation uint64 `json:"incarnation"`
	ClusterAddr string `json:"cluster_addr"`
	RESPAddr    string `json:"resp_addr"`
	GossipAddr  string `json:"gossip_addr"`
	Version     string `json:"version"`
	// Leaving is set while the node's replicas are moved to other nodes.
	Leaving bool `json:"leaving,omitempty"`
}

// Slots is a range of slots and the region that owns it.
type Slots struct {
	First  uint16 `json:"first"`
	Last   uint16 `json:"last"`
	Region string `json:"region"`
}

// Rule assigns the keys with a prefix to a region. Without a region, the owners of the keys' slots
// in [State.Spread] have them.
type Rule struct {
	Prefix string `json:"prefix"`
	Region string `json:"region"`
}

// Group says which nodes should have the replicas of a group.
type Group struct {
	Name     string   `json:"name"`
	Home     string   `json:"home"`
	Voters   []string `json:"voters"`
	Learners []string `json:"learners,omitempty"`
	Leaders  []string `json:"leaders"` // the voters that should lead, in order of preference
	// Numbers has the numbers of the replicas by their nodes: see package cluster/placement. A replica
	// with which the cluster began has none.
	Numbers map[string]uint64 `json:"numbers,omitempty"`
	// Born is the first number of a replica of the present life of the group, 0 in its first life. A life
	// ends when the group is recovered without the majority of its voters. Replicas with lower numbers are
	// from an earlier life: they may have entries that the group does not have, and nobody may use them.
	Born uint64 `json:"born,omitempty"`
	// From is the name of the replica of the earlier life from which the group goes on. It is "" when all
	// nodes have come back, or were removed.
	From string `json:"from,omitempty"`
	// First has the names of the voters with which the group began, if it was added to a running cluster. It never
	// changes: each of them begins with the same members, whenever its node gets to know of the group.
	First []string `json:"first,omitempty"`
}

// RegionNames returns the names of the regions that own keys, in order. These are also the names of their groups.
func (s *State) RegionNames() []string {
	return names(s.Regions, func(r *Region) string { return r.Name })
}

// NodeIDs returns the ids of all nodes.
func (s *State) NodeIDs() []string {
	return names(s.Nodes, func(n *Node) string { return n.ID })
}

// Homes returns the regions in which groups can be at home, in order: all but the witnesses and those that were
// removed.
func (s *State) Homes() (list []string) {
	for _, r := range s.Regions {
		if !r.Removed {
			list = append(list, r.Name)
		}
	}
	return list
}

// Region returns the region with a name that owns keys, or nil.
func (s *State) Region(name string) *Region {
	return find(s.Regions, func(r *Region) bool { return r.Name == name })
}

// Node returns the node with an id, or nil.
func (s *State) Node(id string) *Node {
	return find(s.Nodes, func(n *Node) bool { return n.ID == id })
}

// Group returns the group with a name, or nil.
func (s *State) Group(name string) *Group {
	return find(s.Groups, func(g *Group) bool { return g.Name == name })
}

func find[T any](list []T, is func(*T) bool) *T {
	for i := range list {
		if is(&list[i]) {
			return &list[i]
		}
	}
	return nil
}

// Newer reports whether this state replaces another one, which may be the same. The state of a later life of the system
// group is newer, whatever the epochs: the lost majority may have gone on for a while.
func (s *State) Newer(other *State) bool { return !other.Version().After(s.Version()) }

// Version says how new a state is.
type Version struct {
	Life  uint64 `json:"life,omitempty"` // see [State.Life]
	Epoch uint64 `json:"epoch,omitempty"`
}

// Version returns the version of this state.
func (s *State) Version() Version { return Version{s.Life(), s.Epoch} }

// After reports whether a version is newer than another one.
func (v Version) After(other Version) bool {
	return v.Life > other.Life || v.Life == other.Life && v.Epoch > other.Epoch
}

// Life returns the field Born of the system group.
func (s *State) Life() uint64 {
	if g := s.Group("system"); g != nil {
		return g.Born
	}
	return 0
}

// Replicas returns the nodes with replicas of the group, voters first.
func (g *Group) Replicas() []string {
	return append(append([]string{}, g.Voters...), g.Learners...)
}

// ErrState is returned when a state cannot be decoded or is invalid.
var ErrState = errors.New("system: not a state this program knows")

// errNotState and errNotNode are the replies to arguments that cannot be decoded. They do not
// include the error text of encoding/json: replies are part of the digest, and that text may differ
// between versions of Go.
var (
	errNotState = resp.Err("ERR " + ErrState.Error())
	errNotNode  = resp.Err("ERR not what a node says of itself")

	errNotSetting = resp.Err("ERR not a setting, or one too many")
)

// Decode decodes a state and checks that it is consistent. The error wraps [ErrState].
func Decode(text string) (*State, error) {
	s := new(State)
	if err := json.Unmarshal([]byte(text), s); err != nil {
		return nil, fmt.Errorf("%w: %v", ErrState, err)
	}
	if s.Features > Features {
		return nil, fmt.Errorf("%w: the cluster runs at feature level %d, this program knows %d: upgrade it", ErrState, s.Features, Features)
	}
	if err := s.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrState, err)
	}
	return s, nil
}

// Encode returns the state as text.
func (s *State) Encode() string {
	text, err := json.Marshal(s)
	if err != nil {
		panic(err) // every field can be encoded
	}
	return string(text)
}

// key is the key that holds the state.
const key = "state"

// Commands returns the commands of the system group.
var Commands = sync.OnceValue(func() *fsm.Table {
	return fsm.NewTable([]fsm.Command{
		{Spec: spec("sys.init", 2, command.Write), Write: initialize},
		{Spec: spec("sys.node", 2, command.Write), Write: putNode},
		{Spec: spec("sys.setting", 3, command.Write), Write: putSetting},
		{Spec: spec("sys.change", 3, command.Write), Write: changeState},
		{Spec: spec("sys.state", 1, command.ReadOnly), Read: readState},
		fsm.SetTimeCommand(),
	})
})

func spec(name string, arity int, flags command.Flags) command.Spec {
	return command.Spec{Name: name, Arity: arity, Flags: flags | command.Internal, Group: "system"}
}

// initialize implements SYS.INIT state, which stores the first state of a cluster. If the group
// already has a state of the same cluster, that state is kept.
func initialize(t *fsm.Tx, args [][]byte) resp.Value {
	s, err := Decode(string(args[1]))
	if err != nil {
		return errNotState
	}
	if text, ok := t.String(key); ok {
		if old, err := Decode(text); err != nil || old.ID != s.ID {
			return resp.Err("ERR this system group belongs to another cluster")
		}
		return resp.OK
	}
	t.PutString(key, s.Encode())
	return resp.OK
}

// putNode implements SYS.NODE node, with which a node updates its own description. It refuses nodes
// that are not in the cluster, and descriptions that are older than the stored one.
func putNode(t *fsm.Tx, args [][]byte) resp.Value {
	var n Node
	if err := json.Unmarshal(args[1], &n); err != nil {
		return errNotNode
	}
	text, _ := t.String(key)
	s, err := Decode(text)
	if err != nil {
		return errNotState
	}
	old := s.Node(n.ID)
	switch {
	case old == nil:
		return resp.Err("ERR node " + strconv.Quote(n.ID) + " has no seat in this cluster")
	case old.Seat != n.Seat || old.Region != n.Region:
		return resp.Err("ERR node " + n.ID + " has its seat in region " + old.Region + ", with another data directory")
	case n.Incarnation < old.Incarnation:
		return resp.Err("ERR node " + n.ID + " has been started again since")
	}
	n.Leaving = old.Leaving // the node does not know it
	if n == *old {
		return resp.OK
	}
	*old = n
	if s.Epoch++; s.validate() != nil {
		return errNotState
	}
	t.PutString(key, s.Encode())
	return resp.OK
}

// changeState implements SYS.CHANGE epoch state, which replaces the state that has this epoch. It replies
// with the new epoch, or 0 if the state has changed since. Nodes propose it only after all of them know
// it.
func changeState(t *fsm.Tx, args [][]byte) resp.Value {
	text, _ := t.String(key)
	old, err := Decode(text)
	if err != nil {
		return errNotState
	}
	if string(args[1]) != strconv.FormatUint(old.Epoch, 10) {
		return resp.Int(0)
	}
	s, err := Decode(string(args[2]))
	if err != nil || s.ID != old.ID || s.Features < old.Features || s.LastNumber < old.LastNumber {
		return errNotState
	}
	s.Epoch = old.Epoch + 1
	t.PutString(key, s.Encode())
	return resp.Int64(int64(s.Epoch))
}

// putSetting implements SYS.SETTING name value, which changes a setting of all nodes. It replies
// with the epoch of a state that has the new value.
func putSetting(t *fsm.Tx, args [][]byte) resp.Value {
	text, _ := t.String(key)
	s, err := Decode(text)
	if err != nil {
		return errNotState
	}
	name, value := string(args[1]), string(args[2])
	if old, ok := s.Settings[name]; ok && old == value {
		return resp.Int64(int64(s.Epoch))
	}
	if s.Settings == nil {
		s.Settings = map[string]string{}
	}
	s.Settings[name] = value
	if s.Epoch++; s.validate() != nil {
		return errNotSetting
	}
	t.PutString(key, s.Encode())
	return resp.Int64(int64(s.Epoch))
}

// readState implements SYS.STATE. It replies nil if there is no state yet.
func readState(v *fsm.View, _ [][]byte) resp.Value {
	if text, ok := v.String(key); ok {
		return resp.Str(text)
	}
	return resp.Null
}
