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

	"phonond/cluster/group"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/rpc"
	"phonond/fsm/system"
	"phonond/redisproto/command"
)

// This file brings back a group that has lost the majority of its voters. The group goes on from one of the
// replicas that are left, in a new life: see system.Group.RecoveryGen.

// end is where the log of a replica ends.
type end struct {
	Replica  string         `json:"replica"`
	Position group.Position `json:"position"`
	Wall     int64          `json:"wall"` // when its last entry was made, Unix ms
}

// Survivor is a node with a replica from which a group could go on.
type Survivor struct {
	Node string
	end
}

// survivors asks all nodes for their replicas of a group. It returns those that answer, the one with the
// latest entries first, and the nodes that do not answer. Without any replica, it returns an error.
func (m *Membership) survivors(name string) (list []Survivor, silent []string, err error) {
	answers := rpc.CallAll(m.Peers, func(ctx context.Context, node string) (e end, err error) {
		out, err := m.Peers.Call(ctx, node, "end", []byte(name))
		if err != nil {
			return e, err
		}
		return e, json.Unmarshal(out, &e)
	})
	state := m.State.Load()
	for _, node := range state.Nodes {
		e, ok := answers[node.ID]
		switch {
		case !ok:
			silent = append(silent, node.ID)
		case e.Position.Index == 0: // no replica, or one that has not got any data yet
		case !metadata.Outdated(state, name, e.Replica):
			list = append(list, Survivor{node.ID, e})
		}
	}
	if len(list) == 0 {
		return nil, nil, fmt.Errorf("no node that answers has a replica of group %s. If it was recovered a moment ago, wait for some seconds; else start a node that had one, or restore a backup", name)
	}
	slices.SortStableFunc(list, func(a, b Survivor) int {
		return -cmp.Or(cmp.Compare(a.Position.Term, b.Position.Term), cmp.Compare(a.Position.Index, b.Position.Index))
	})
	return list, silent, nil
}

// endOf answers the question "end". The answer has no replica if this node has none of the group.
func (m *Membership) endOf(name []byte) ([]byte, error) {
	g := m.Groups()[string(name)]
	if g == nil {
		return json.Marshal(end{})
	}
	at, wall, err := g.LogEnd()
	if err != nil {
		return nil, err
	}
	return json.Marshal(end{g.Replica(), at, wall})
}

// unled returns an error if a group needs no recovery. first is a group that has to be recovered before it: with sure, that is an
// error, too.
func (m *Membership) unled(name string, sure bool) (first string, err error) {
	for _, g := range m.Survey.Groups() {
		switch {
		case g.Name == name && g.Leader != "":
			return "", fmt.Errorf("group %s has a leader: there is nothing to recover", name)
		case g.Name == name && g.Spare() >= 0:
			return "", fmt.Errorf("more than half of the voters of group %s are up: they will elect a leader, and there is nothing to recover", name)
		case g.Name != placement.System || g.Leader != "":
		case g.Spare() >= 0:
			return "", errors.New("the group system is about to elect a leader: try again in some seconds")
		case name != g.Name && sure:
			return "", errors.New("the group system has no leader either: recover it first")
		case name != g.Name:
			first = g.Name
		}
	}
	return first, nil
}

// Recoverable returns the replicas from which a group could go on, the best one first, and the nodes that do not answer. first is a
// group that has to be recovered before this one, "" if there is none.
func (m *Membership) Recoverable(name string) (list []Survivor, silent []string, first string, err error) {
	if first, err = m.unled(name, false); err != nil {
		return nil, nil, "", err
	}
	list, silent, err = m.survivors(name)
	return list, silent, first, err
}

// Recover has a group go on from a replica, which an operator has chosen.
func (m *Membership) Recover(name, from string) error {
	if metadata.Outdated(m.State.Load(), name, from) {
		return outdated(name)
	}
	if _, err := m.unled(name, true); err != nil {
		return err
	}
	list, silent, err := m.survivors(name)
	if err != nil {
		return err
	}
	best := list[0]
	if best.Replica != from {
		return fmt.Errorf("replica %s of node %s has later entries than %s, or the group was recovered a moment ago: begin again", best.Replica, best.Node, from)
	}
	up := []string{}
	for _, node := range m.State.Load().Nodes {
		if !slices.Contains(silent, node.ID) {
			up = append(up, node.ID)
		}
	}
	return m.recoverFrom(name, best, up)
}

func outdated(name string) error {
	return fmt.Errorf("%w: another operator has just recovered group %s", metadata.ErrRefused, name)
}

// recoverTimeout is how long the state of the system group may take to change.
const recoverTimeout = 10 * time.Second

// recoverFrom has a group go on from a replica.
func (m *Membership) recoverFrom(name string, from Survivor, up []string) error {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, recoverTimeout)
	defer cancel()
	if name != placement.System {
		_, err := m.State.Change(ctx, func(s *system.State) error {
			if metadata.Outdated(s, name, from.Replica) {
				return outdated(name)
			}
			return metadata.Recover(s, name, from.Replica, up, m.Config.Mirror.Has)
		})
		return err
	}
	in, err := json.Marshal(Rescue{from.Replica, up})
	if err != nil {
		return err
	}
	out, err := m.Peers.Call(ctx, from.Node, "rescue", in)
	if err == nil && len(out) > 0 {
		err = errors.New(string(out))
	}
	return err
}

// Rescue asks a node to go on with the system group from its replica. No group can store the choice of an operator: it is stored
// with the new life of the system group, on that node first.
type Rescue struct {
	Replica string   `json:"replica"`
	Up      []string `json:"up"`
}

// Plan returns the state with which the system group goes on, and the call that stores it. replica is the text of the state that
// the replica has, known the state that its node uses.
func (r *Rescue) Plan(replica string, known *system.State, mirrors func(region string) bool) (*system.State, []command.Call, error) {
	next, last, err := latestOf(replica, known)
	if err == nil {
		err = metadata.Recover(next, placement.System, r.Replica, r.Up, mirrors)
	}
	if err != nil {
		return nil, nil, err
	}
	return next, metadata.Call("SYS.CHANGE", strconv.FormatUint(last, 10), next.Encode()), nil
}

// latestOf returns the state from which the system group goes on, and the epoch of the one that its replica has. If the replica
// was behind, this node has learnt a later state from others, and may have acted on it.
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
