package system

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"

	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// State is the state of the system group.
//
// Features is the cluster's feature level, and Goal its survival goal, "node" or "region". Epoch is the revision of the
// state: every change increments it. It is unrelated to [Region.Epoch]. Witnesses are the regions that only supply
// voters.
type State struct {
	Features  int      `json:"features"`
	Name      string   `json:"name"`
	ID        string   `json:"id"` // cluster id: 32 hexadecimal digits
	Epoch     uint64   `json:"epoch"`
	Goal      string   `json:"goal"`
	Regions   []Region `json:"regions"`
	Witnesses []string `json:"witnesses,omitempty"`
	Nodes     []Node   `json:"nodes"`
	// Slots assigns the keys that match no rule to regions. A single region may own all slots.
	Slots []Slots `json:"slots"`
	Rules []Rule  `json:"rules,omitempty"`
	// Spread assigns the keys that match a rule without a region.
	Spread []Slots `json:"spread,omitempty"`
	Groups []Group `json:"groups"`
	// Everywhere lists the read-everywhere prefixes, sorted.
	Everywhere []string `json:"everywhere,omitempty"`
	// Settings are the settings that all nodes share, by name.
	Settings map[string]string `json:"settings,omitempty"`
	// Users maps user names to ACL rules: see package redisproto/acl.
	Users map[string]string `json:"users,omitempty"`
	// Libraries holds the function libraries, sorted by name.
	Libraries []Library `json:"libraries,omitempty"`
	// LastNumber is the highest replica number ever assigned: see [Group.Numbers].
	LastNumber uint64 `json:"last_number,omitempty"`
	// VoidNumbers lists replica numbers that must never be used, because the quorum that was lost before a
	// recovery of the system group may have assigned them.
	VoidNumbers []Numbers `json:"void,omitempty"`
	// Revoked lists the identities of lost and removed nodes, oldest first. A node with such an identity must
	// not rejoin.
	Revoked []Identity `json:"gone,omitempty"`
	// Migration is set while keys migrate between groups after a placement change.
	Migration *Migration `json:"move,omitempty"`
	// LastMigration is the number of the latest migration.
	LastMigration uint64 `json:"last_move,omitempty"`
}

// Numbers is an inclusive range of replica numbers.
type Numbers struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

// Identity identifies a cluster member: a node id together with one data directory.
type Identity struct {
	Node  string `json:"node"`
	DirID string `json:"mark"` // random id of the data directory: see [Node.Identity]
}

// Region is a region that owns keys. They are stored in the group of the same name.
type Region struct {
	Name  string `json:"name"`
	Epoch uint64 `json:"epoch"` // fencing token epoch, to be raised when the region's group is restored from a backup
	// Removed is set if the region was removed or became a witness. Its keys stay in the group of the same
	// name, whose leader then runs in another region.
	Removed bool `json:"removed,omitempty"`
}

// Node describes a member of the cluster.
type Node struct {
	ID     string `json:"id"`
	Region string `json:"region"`
	// Identity is a random id that the node generates with its data directory. A node that returns with the
	// same ID but another Identity has lost its data directory, and with it its Raft votes.
	Identity string `json:"seat"`
	// Incarnation counts the node's starts. A description of the node with a higher number is
	// newer.
	Incarnation uint64 `json:"incarnation"`
	ClusterAddr string `json:"cluster_addr"`
	RESPAddr    string `json:"resp_addr"`
	GossipAddr  string `json:"gossip_addr"`
	Version     string `json:"version"`
	// Leaving is set while the node's replicas are being moved to other nodes.
	Leaving bool `json:"leaving,omitempty"`
	// Dead is set while the node has been down for longer than repair_after. It stays a member, but the plan does
	// without its votes.
	Dead bool `json:"dead,omitempty"`
}

// Slots is a range of slots and the region that owns it.
type Slots struct {
	First  uint16 `json:"first"`
	Last   uint16 `json:"last"`
	Region string `json:"region"`
}

// Rule assigns the keys with a prefix to a region. If Region is empty, they are distributed by slot according
// to [State.Spread].
type Rule struct {
	Prefix string `json:"prefix"`
	Region string `json:"region"`
}

// Group is the desired replica assignment of a Raft group.
type Group struct {
	Name     string   `json:"name"`
	Home     string   `json:"home"`
	Voters   []string `json:"voters"`
	Learners []string `json:"learners,omitempty"`
	Leaders  []string `json:"leaders"` // the voters that should lead, in order of preference
	// Pinned names the voter to which an operator has transferred leadership. While it leads, leadership does not
	// return to the home region.
	Pinned string `json:"pinned,omitempty"`
	// Numbers maps node ids to replica numbers, which tell successive replicas on one node apart. Replicas
	// created at cluster bootstrap have none.
	Numbers map[string]uint64 `json:"numbers,omitempty"`
	// RecoveryGen is the group's recovery generation: the first replica number assigned after its last recovery
	// without a quorum, or 0 if it was never recovered. Replicas with lower numbers predate the recovery. They
	// may have entries that the group has lost, and must not be used.
	RecoveryGen uint64 `json:"born,omitempty"`
	// RecoveredFrom names the surviving replica from which the group was recovered after losing its quorum. It
	// is cleared once all nodes have returned or been removed.
	RecoveredFrom string `json:"from,omitempty"`
	// Lossless is set if the last recovery provably kept every committed entry, and the old generation can commit no
	// more. EarlierLoss is then what [Group.LastLoss] returned before.
	Lossless    bool   `json:"lossless,omitempty"`
	EarlierLoss uint64 `json:"earlier_loss,omitempty"`
	// InitialVoters names the first voters of a group that was added to a running cluster. It never changes, so
	// each of them bootstraps with the same Raft configuration, however late its node learns of the group.
	InitialVoters []string `json:"first,omitempty"`
}

// RegionNames returns the names of the regions that own keys, in order. These are also the names of their groups.
func (s *State) RegionNames() []string {
	return names(s.Regions, func(r *Region) string { return r.Name })
}

// NodeIDs returns the ids of all nodes.
func (s *State) NodeIDs() []string {
	return names(s.Nodes, func(n *Node) string { return n.ID })
}

// Homes returns, in order, the regions that may lead a group: all but witnesses and removed regions.
func (s *State) Homes() (list []string) {
	for _, r := range s.Regions {
		if !r.Removed {
			list = append(list, r.Name)
		}
	}
	return list
}

// Region returns the key-owning region with the given name, or nil.
func (s *State) Region(name string) *Region {
	return find(s.Regions, func(r *Region) bool { return r.Name == name })
}

// Node returns the node with the given id, or nil.
func (s *State) Node(id string) *Node {
	return find(s.Nodes, func(n *Node) bool { return n.ID == id })
}

// Group returns the group with the given name, or nil.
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

// Newer reports whether s is at least as new as other. A state from after a recovery of the system group wins
// regardless of epochs, because the lost quorum may have kept advancing its epoch.
func (s *State) Newer(other *State) bool { return !other.Version().After(s.Version()) }

// Version orders states: by recovery generation, then by epoch.
type Version struct {
	RecoveryGen uint64 `json:"life,omitempty"` // identifies the system group's last recovery from quorum loss
	Epoch       uint64 `json:"epoch,omitempty"`
}

// Version returns the version of this state.
func (s *State) Version() Version { return Version{RecoveryGen: s.RecoveryGen(), Epoch: s.Epoch} }

// After reports whether v is newer than other.
func (v Version) After(other Version) bool {
	return v.RecoveryGen > other.RecoveryGen || v.RecoveryGen == other.RecoveryGen && v.Epoch > other.Epoch
}

// RecoveryGen identifies the system group's last recovery from quorum loss, or is 0: see [Group.RecoveryGen].
func (s *State) RecoveryGen() uint64 {
	if g := s.Group("system"); g != nil {
		return g.RecoveryGen
	}
	return 0
}

// LastLoss returns the generation of the group's last recovery that may have lost entries, or 0.
func (g *Group) LastLoss() uint64 {
	if g.Lossless {
		return g.EarlierLoss
	}
	return g.RecoveryGen
}

// Replicas returns the nodes with replicas of the group, voters first.
func (g *Group) Replicas() []string {
	return append(append([]string{}, g.Voters...), g.Learners...)
}

// ErrState is returned when a state cannot be decoded or is invalid.
var ErrState = errors.New("system: invalid or unsupported cluster metadata")

// Decode decodes a state and checks that it is consistent. The error wraps [ErrState].
func Decode(text string) (*State, error) {
	s := new(State)
	if err := json.Unmarshal([]byte(text), s); err != nil {
		return nil, fmt.Errorf("%w: %v", ErrState, err)
	}
	if s.Features > feature.Highest {
		return nil, fmt.Errorf("%w: the cluster runs at feature level %d, but this release supports only %d: upgrade this node",
			ErrState, s.Features, feature.Highest)
	}
	if err := s.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrState, err)
	}
	return s, nil
}

// Encode returns the state as JSON.
func (s *State) Encode() string {
	text, err := json.Marshal(s)
	if err != nil {
		panic(err) // cannot happen: every field can be encoded
	}
	return string(text)
}

// key is the key that holds the state.
const key = "state"

// Commands returns the commands of the system group.
var Commands = sync.OnceValue(func() fsm.Table {
	return fsm.NewTable([]fsm.ExternalCommand{
		{Spec: spec("sys.init", 2, command.Write), Write: initialize},
		{Spec: spec("sys.node", 2, command.Write), Write: putNode},
		{Spec: spec("sys.setting", 3, command.Write), Write: putSetting},
		{Spec: spec("sys.change", 3, command.Write), Write: changeState},
		{Spec: spec("sys.state", 1, command.ReadOnly), Read: readState},
	}...)
})

func spec(name string, arity int, flags command.Flags) command.Spec {
	return command.Spec{Name: name, Arity: arity, Flags: flags | command.Internal, Group: "system"}
}

// initialize implements SYS.INIT state, which stores the first state of a cluster. If the group
// already has a state of the same cluster, that state is kept.
func initialize(t fsm.StringWriter, args [][]byte) resp.Value {
	s, err := Decode(string(args[1]))
	if err != nil {
		return errtext.State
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

// putNode implements SYS.NODE node, with which a node updates its own description. It rejects non-members, and
// descriptions older than the stored one.
func putNode(t fsm.StringWriter, args [][]byte) resp.Value {
	var n Node
	if err := json.Unmarshal(args[1], &n); err != nil {
		return errtext.Node
	}
	text, _ := t.String(key)
	s, err := Decode(text)
	if err != nil {
		return errtext.State
	}
	old := s.Node(n.ID)
	switch {
	case old == nil:
		return errtext.NotMember(strconv.Quote(n.ID))
	case old.Identity != n.Identity || old.Region != n.Region:
		return errtext.OtherIdentity(n.ID, old.Region)
	case n.Incarnation < old.Incarnation:
		return errtext.Restarted(n.ID)
	}
	n.Leaving, n.Dead = old.Leaving, old.Dead // only the cluster sets these, so keep the stored values
	if n == *old {
		return resp.OK
	}
	*old = n
	s.Epoch++
	if s.validate() != nil {
		return errtext.State
	}
	t.PutString(key, s.Encode())
	return resp.OK
}

// changeState implements SYS.CHANGE epoch state, a compare-and-swap of the whole state. It replies with the new
// epoch, or 0 if epoch is stale.
func changeState(t fsm.StringWriter, args [][]byte) resp.Value {
	text, _ := t.String(key)
	old, err := Decode(text)
	if err != nil {
		return errtext.State
	}
	if string(args[1]) != strconv.FormatUint(old.Epoch, 10) {
		return resp.Int(0)
	}
	s, err := Decode(string(args[2]))
	if err != nil || s.ID != old.ID || s.Features < old.Features || s.LastNumber < old.LastNumber {
		return errtext.State
	}
	s.Epoch = old.Epoch + 1
	t.PutString(key, s.Encode())
	return resp.Int64(int64(s.Epoch))
}

// putSetting implements SYS.SETTING name value, which changes a cluster-wide setting. It replies with an epoch
// at which the new value is in effect.
func putSetting(t fsm.StringWriter, args [][]byte) resp.Value {
	text, _ := t.String(key)
	s, err := Decode(text)
	if err != nil {
		return errtext.State
	}
	name, value := string(args[1]), string(args[2])
	if old, ok := s.Settings[name]; ok && old == value {
		return resp.Int64(int64(s.Epoch))
	}
	if s.Settings == nil {
		s.Settings = map[string]string{}
	}
	s.Settings[name] = value
	s.Epoch++
	if s.validate() != nil {
		return errtext.Setting
	}
	t.PutString(key, s.Encode())
	return resp.Int64(int64(s.Epoch))
}

// readState implements SYS.STATE. It replies nil if there is no state yet.
func readState(v fsm.StringReader, _ [][]byte) resp.Value {
	if text, ok := v.String(key); ok {
		return resp.Str(text)
	}
	return resp.Null
}
