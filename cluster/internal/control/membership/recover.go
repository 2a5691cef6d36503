package membership

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
	"phonond/redisproto/command"
)

// This file recovers a group that has permanently lost quorum. The group restarts from a surviving replica in a
// new recovery generation: see system.Group.RecoveryGen.

// logEnd describes the last entry in a replica's log.
type logEnd struct {
	Replica  string         `json:"replica"`
	Position group.Position `json:"position"`
	Wall     int64          `json:"wall"` // when the last entry was created, in Unix ms
}

// Survivor is a replica that a group could be recovered from.
type Survivor struct {
	Node string
	logEnd
}

// survivors queries all nodes for their replicas of a group. It returns the replicas, most up-to-date first,
// and the unreachable nodes. It returns an error if there is no replica.
func (m *Membership) survivors(name string) (list []Survivor, unreachable []string, err error) {
	replies := rpc.CallAll(m.Peers, func(ctx context.Context, node string) (e logEnd, err error) {
		out, err := m.Peers.Call(ctx, node, "end", []byte(name))
		if err != nil {
			return e, err
		}
		return e, json.Unmarshal(out, &e)
	})

	state := m.State.Load()
	for _, node := range state.Nodes {
		e, ok := replies[node.ID]
		switch {
		case !ok:
			unreachable = append(unreachable, node.ID)
		case e.Position.Index == 0: // no replica, or an empty one
		case !metadata.ReplicaOutdated(state, name, e.Replica):
			list = append(list, Survivor{Node: node.ID, logEnd: e})
		}
	}
	if len(list) == 0 {
		return nil, nil, fmt.Errorf("no reachable node has a replica of group %s. If it was just recovered, wait a few seconds; otherwise start a node that had one, or restore a backup",
			name)
	}
	slices.SortStableFunc(list, func(a, b Survivor) int {
		return -cmp.Or(cmp.Compare(a.Position.Term, b.Position.Term), cmp.Compare(a.Position.Index, b.Position.Index))
	})
	return list, unreachable, nil
}

// handleLogEnd handles the "end" RPC. The reply is a zero logEnd if this node has no replica of the group.
func (m *Membership) handleLogEnd(name []byte) ([]byte, error) {
	g := m.Groups.All()[string(name)]
	if g == nil {
		return json.Marshal(logEnd{})
	}
	at, wall, err := g.LogEnd()
	if err != nil {
		return nil, err
	}
	return json.Marshal(logEnd{Replica: g.Replica(), Position: at, Wall: wall})
}

// checkRecoverable returns an error if a group needs no recovery. The result first names another group that
// must be recovered before it; if strict is set, that is an error too.
func (m *Membership) checkRecoverable(name string, strict bool) (first string, err error) {
	for _, g := range m.Survey.Groups() {
		switch {
		case g.Name == name && g.Leader != "":
			return "", fmt.Errorf("group %s has a leader: there is nothing to recover", name)
		case (g.Name == name || g.Name == placement.System) && g.WhyHidden() != "":
			return "", fmt.Errorf("group %s may be serving: %s; repair the network instead, or use another node",
				g.Name, g.WhyHidden())
		case g.Name == name && g.Spare() >= 0:
			return "", fmt.Errorf("group %s has a quorum and will elect a leader: there is nothing to recover", name)
		// The cases after this one concern a system group without a leader. It must have one to record the recovery of
		// any other group.
		case g.Name != placement.System || g.Leader != "":
		case g.Spare() >= 0:
			return "", errors.New("the system group is about to elect a leader: try again in a few seconds")
		case name != g.Name && strict:
			return "", errors.New("the system group has no leader either: recover it first")
		case name != g.Name:
			first = g.Name
		}
	}
	return first, nil
}

// Recoverable returns the replicas that a group could be recovered from, best first, and the unreachable nodes.
// first names a group that must be recovered before this one, or is "".
func (m *Membership) Recoverable(name string) (list []Survivor, unreachable []string, first string, err error) {
	if first, err = m.checkRecoverable(name, false); err != nil {
		return nil, nil, "", err
	}
	list, unreachable, err = m.survivors(name)
	return list, unreachable, first, err
}

// Recover recovers a group from the replica that an operator has confirmed, which must still be the best one.
func (m *Membership) Recover(name, from string) error {
	if metadata.ReplicaOutdated(m.State.Load(), name, from) {
		return outdated(name)
	}
	if _, err := m.checkRecoverable(name, true); err != nil {
		return err
	}
	list, unreachable, err := m.survivors(name)
	if err != nil {
		return err
	}
	best := list[0]
	if best.Replica != from {
		return fmt.Errorf("replica %s of node %s has later entries than %s, or the group was just recovered: run the command again",
			best.Replica, best.Node, from)
	}
	up := slices.DeleteFunc(m.State.Load().NodeIDs(), func(id string) bool { return slices.Contains(unreachable, id) })
	return m.recoverFrom(name, best, up)
}

func outdated(name string) error {
	return fmt.Errorf("%w: another operator has just recovered group %s", metadata.ErrRejected, name)
}

// recoverTimeout bounds the metadata change that records a recovery.
const recoverTimeout = 10 * time.Second

// recoverFrom records the recovery in the metadata or, for the system group, has the survivor's node perform
// it.
func (m *Membership) recoverFrom(name string, from Survivor, up []string) error {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, recoverTimeout)
	defer cancel()
	if name != placement.System {
		_, err := m.State.Change(ctx, func(s *system.State) error {
			if metadata.ReplicaOutdated(s, name, from.Replica) {
				return outdated(name)
			}
			return metadata.RecoverGroup(s, name, from.Replica, up, m.Config.Mirror.Has)
		})
		return err
	}
	in, err := json.Marshal(SystemRecovery{Replica: from.Replica, Up: up})
	if err != nil {
		return err
	}
	out, err := m.Peers.CallOnce(ctx, from.Node, "rescue", in)
	if err == nil && len(out) > 0 { // a reply that is not empty is the text of an error
		err = errors.New(string(out))
	}
	return err
}

// SystemRecovery asks a node to recover the system group from its local replica. Without a quorum the decision
// cannot be logged beforehand, so it becomes the first change in the recovered group.
type SystemRecovery struct {
	Replica string   `json:"replica"`
	Up      []string `json:"up"`
}

// Plan returns the metadata of the recovered system group, and the command that stores it. The argument replica
// is the encoded metadata in the surviving replica, and known is the copy that its node has cached.
func (r *SystemRecovery) Plan(
	replica string, known *system.State, mirrors func(region string) bool,
) (*system.State, []command.Call, error) {
	next, last, err := latestOf(replica, known)
	if err == nil {
		metadata.RaiseToLowest(next)
		err = metadata.RecoverGroup(next, placement.System, r.Replica, r.Up, mirrors)
	}
	if err != nil {
		return nil, nil, err
	}
	return next, metadata.Call("SYS.CHANGE", strconv.FormatUint(last, 10), next.Encode()), nil
}

// latestOf returns the metadata to recover from, and the epoch of the replica's own metadata. If the replica
// lagged, this node may have learned newer metadata from other nodes and acted on it.
func latestOf(replica string, known *system.State) (next *system.State, epoch uint64, err error) {
	if next, err = system.Decode(replica); err != nil {
		return nil, 0, err
	}
	epoch = next.Epoch
	if known.Version().After(next.Version()) {
		if next, err = system.Decode(known.Encode()); err != nil {
			return nil, 0, err
		}
		next.Epoch = epoch
	}
	return next, epoch, nil
}
