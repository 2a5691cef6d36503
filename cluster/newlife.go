package cluster

import (
	"errors"
	"fmt"

	"phonond/cluster/group"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// This file replaces replicas of groups that were recovered, and so began a new life: see system.Group.Born.

// rescueSystem answers the question "rescue".
func (n *Node) rescueSystem(q membership.Rescue) error {
	n.renewing.Begin()
	defer n.renewing.End()
	r := n.running.Load()
	old := r.groups[placement.System]
	if old == nil || old.Replica() != q.Replica {
		return errors.New("another operator has just recovered the group system")
	}
	if err := metadata.CheckFeatureLevel(n.state.Load(), system.FeatureMembers); err != nil {
		return err
	}
	text := old.Read(metadata.Call("SYS.STATE"))[0].Str
	if text == "" { // the replica was started without a leader, and has not applied its log yet
		text = n.state.Load().Encode()
	}
	if _, _, err := q.Plan(text, n.state.Load(), n.mirrors); err != nil { // before the replica is closed
		return err
	}
	n.retireReplica(old)
	var next *system.State
	err := r.renew(old, func(m *fsm.Machine) (_ *system.Group, change []command.Call, err error) {
		if next, change, err = q.Plan(m.Read(metadata.Call("SYS.STATE")[0]).Str, n.state.Load(), n.mirrors); err != nil {
			return nil, nil, err
		}
		return next.Group(placement.System), change, nil
	})
	if err != nil {
		return err
	}
	next.Epoch++
	n.follow(resp.Str(next.Encode()))
	return nil
}

// renew replaces a replica from an earlier life of its group by the first one of the present life. spec gets
// the state with which that begins, and returns the group and the calls of one more entry. The data of the old
// replica stays until the group is whole.
func (n *running) renew(old *group.Group, spec func(m *fsm.Machine) (*system.Group, []command.Call, error)) error {
	var now *system.Group
	var dir string
	token := uint64(0) // the group system gives none
	if old.Name() != placement.System {
		token = n.survey.LastToken()
	}
	err := old.Succeed(func(m *fsm.Machine) (to group.Successor, err error) {
		if now, to.Calls, err = spec(m); err != nil {
			return to, err
		}
		to.Replica, to.Token = placement.ReplicaName(n.self.ID, now.Numbers[n.self.ID]), token
		dir = placement.ReplicaDir(old.Name(), to.Replica)
		to.Storage, err = n.openStorage(dir)
		return to, err
	})
	if err == nil {
		n.identity.Add(dir)
		err = n.forgetFormer(old)
	}
	if err == nil {
		err = n.running.Load().openReplica(*now)
	}
	if err != nil {
		err = fmt.Errorf("group %s could not go on from the replica %s: %w", old.Name(), old.Replica(), err)
		n.cfg.Fatal(err) // the next start tries again
	}
	return err
}

// leaveLife closes a replica from an earlier life of its group. The data stays until the group is whole.
func (n *running) leaveLife(old *group.Group) {
	if err := old.Close(); err != nil {
		n.log.Error("could not close the group's storage", "group", old.Name(), "error", err)
	}
	if err := n.forgetFormer(old); err != nil {
		n.cfg.Fatal(err)
	}
}

// forgetFormer notes that a replica from an earlier life is closed, and must not be opened again.
func (n *running) forgetFormer(old *group.Group) error {
	n.regroup(func(next *running) { delete(next.former, old.Name()) })
	n.identity.Drop(placement.ReplicaDir(old.Name(), old.Replica()))
	n.log.Info("closed a replica from the time before its group was recovered", "group", old.Name(), "replica", old.Replica())
	return n.identity.Save(n.cfg.Config.DataDir)
}
