package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto/command"
)

// This file recovers a group that has permanently lost quorum. The group restarts from a surviving replica in a
// new recovery generation: see system.Group.RecoveryGen.

// Recover recovers a group without a loss, if it can prove that. Otherwise it fails if lossless is set, and else
// recovers the group from the replica that an operator has confirmed, which must still be the best one.
func (m *Membership) Recover(name, from string, lossless bool) error {
	if metadata.ReplicaOutdated(m.State.Load(), name, from) {
		return outdated(name)
	}
	// A proof needs nothing from the nodes that are known to be silent, so it does not wait for them.
	responsive := func(node string) bool { return !m.Peers.Silent(node) }
	if p := m.survivors(name, responsive); p.Lossless {
		if err := checkTurn(m.Survey.ResponsiveGroups(), name); err != nil {
			return err
		}
		p, err := m.fence(p)
		if err != nil {
			return err
		}
		return m.record(p)
	}

	views, plans := m.survey(name)
	p := plans[name]
	if err := checkTurn(views, name); err != nil {
		return err
	}
	if err := checkSurvivors(name, p); err != nil {
		return err
	}
	switch best := p.Survivors[0]; {
	case lossless:
		return fmt.Errorf("the recovery of group %s can no longer prove that it loses nothing, so nothing was changed: run the command again",
			name)
	case best.Replica != from:
		return fmt.Errorf("replica %s of node %s has later entries than %s, or the group was just recovered: run the command again",
			best.Replica, best.Node, from)
	}
	p.Lossless = false // nothing is fenced
	return m.record(p)
}

// checkTurn returns an error unless a group is the next to be recovered.
func checkTurn(views []health.GroupView, name string) error {
	first, err := checkRecoverable(views, name)
	if first != "" {
		return errors.New("the system group has no leader either: recover it first")
	}
	return err
}

func outdated(name string) error {
	return fmt.Errorf("%w: another operator has just recovered group %s", metadata.ErrRejected, name)
}

// Fence asks a node to fence its replica of a group.
type Fence struct {
	Group   string `json:"group"`
	Replica string `json:"replica"`
}

// recoverTimeout bounds each step of a recovery.
const recoverTimeout = 10 * time.Second

// fence fences the survivors of a lossless plan, and returns the plan that follows from their logs afterwards. Until
// then, a link that returns could let the old generation commit more.
func (m *Membership) fence(p RecoveryPlan) (RecoveryPlan, error) {
	errs := tasks.Map(p.Survivors, func(s Survivor) error {
		if err := m.act(s.Node, "fence", Fence{Group: p.Group, Replica: s.Replica}); err != nil {
			return fmt.Errorf("node %s did not fence its replica (%v)", s.Node, err)
		}
		return nil
	})
	if err := errors.Join(errs...); err != nil {
		return p, fmt.Errorf("group %s was not recovered, because %w: run the command again, after stopping a node that keeps failing",
			p.Group, err)
	}

	after := m.survivors(p.Group, func(node string) bool { return !slices.Contains(p.Unreachable, node) })
	unfenced := func(s Survivor) bool {
		return !slices.ContainsFunc(p.Survivors, func(fenced Survivor) bool { return fenced.Replica == s.Replica })
	}
	if !after.Lossless || slices.ContainsFunc(after.Survivors, unfenced) {
		return p, fmt.Errorf("group %s was not recovered, because its replicas have just changed: run the command again", p.Group)
	}
	return after, nil
}

// record records a recovery in the metadata or, for the system group, has the survivor's node perform it.
func (m *Membership) record(p RecoveryPlan) error {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, recoverTimeout)
	defer cancel()
	r := p.Decision(m.State.Load())
	if p.Group == placement.System {
		err := m.act(p.Survivors[0].Node, "rescue", SystemRecovery{r})
		if err == nil {
			_ = m.State.Ping(ctx, p.Group) // the next group's recovery needs its leader, and says so if there is none
		}
		return err
	}

	s, err := m.State.Change(ctx, func(s *system.State) error {
		if metadata.ReplicaOutdated(s, p.Group, r.Replica) {
			return outdated(p.Group)
		}
		return metadata.RecoverGroup(s, p.Group, r, m.Config.Mirror.Has)
	})
	if err == nil { // the survivor's node would otherwise learn of it only at its next poll
		m.Tasks.Go(func() { m.State.AwaitResponsive(m.Tasks.Ctx, s.Epoch) })
	}
	return err
}

// act calls a handler that rpc.Action has made on a node.
func (m *Membership) act(node, method string, arg any) error {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, recoverTimeout)
	defer cancel()
	in, err := json.Marshal(arg)
	if err != nil {
		return err
	}
	out, err := m.Peers.CallOnce(ctx, node, method, in)
	if err == nil && len(out) > 0 { // a reply that is not empty is the text of an error
		err = errors.New(string(out))
	}
	return err
}

// SystemRecovery asks a node to recover the system group from its local replica. Without a quorum the decision
// cannot be logged beforehand, so it becomes the first change in the recovered group.
type SystemRecovery struct{ metadata.Recovery }

// Plan returns the metadata of the recovered system group, and the command that stores it. The argument replica
// is the encoded metadata in the surviving replica, and known is the copy that its node has cached.
func (r *SystemRecovery) Plan(
	replica string, known *system.State, mirrors func(region string) bool,
) (*system.State, []command.Call, error) {
	next, last, err := latestOf(replica, known)
	if err == nil {
		metadata.RaiseToLowest(next)
		err = metadata.RecoverGroup(next, placement.System, r.Recovery, mirrors)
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
