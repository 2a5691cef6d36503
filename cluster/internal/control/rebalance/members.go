package rebalance

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/redisproto/resp"
)

// stepInterval is how often a leader compares its Raft configuration with the metadata. A learner must keep up
// for this long before it is promoted.
const stepInterval = time.Second

// ChangeMembers converges the Raft configuration of each locally led group on the metadata, one step at a time,
// until the node stops. Only the leader does this, because it alone tracks which replicas are caught up, and no
// other node can then take a concurrent step. The next leader resumes an interrupted change.
func (l *Leader) ChangeMembers() {
	changers := map[string]*changer{}
	for l.Tasks.Pause(stepInterval, false) {
		for name, g := range l.Groups.All() {
			c := changers[name]
			if c == nil {
				c = new(changer)
				changers[name] = c
			}
			if !c.busy.Swap(true) { // a slow step in one group must not block the others
				l.Tasks.Go(func() {
					defer c.busy.Store(false)
					c.check(l, g)
				})
			}
		}
	}
}

// changer changes the membership of one group while this node leads it.
type changer struct {
	busy atomic.Bool
	// led is whether this node led the group at the previous check, and applied is its applied index at that
	// time. Replicas that have reached it count as caught up. The index is used only if led is set, because
	// just after startup it is so low that even lagging replicas would pass.
	led     bool
	applied uint64
	waits   string    // what the next step is waiting for
	retryAt time.Time // earliest time to retry a failed leadership transfer
}

// check takes the next step of a membership change, if one is due.
func (c *changer) check(l *Leader, g *group.Group) {
	led, since := c.led, c.applied
	c.led = g.IsLeader()
	c.applied, _ = g.Digest()
	if !c.led || metadata.MembersMatch(l.State.Load(), g.Name(), g.Configuration()) {
		c.waits = ""
		g.SetChangeBlocker("")
		if c.led {
			l.endChanges(g)
		}
		return
	}
	if !led {
		return
	}
	step, err := l.changeMember(g, since)
	for err == nil && step.Action != "" {
		l.Log.Info("changed group membership", "group", g.Name(), "step", step.Action, "replica", step.Name)
		if step.Action == placement.Add || !l.betweenVotes(g) {
			break
		}
		step, err = l.changeMember(g, since)
	}
	if err == nil {
		l.endChanges(g)
	}
	switch {
	case err != nil:
		l.Log.Warn("membership change failed", "group", g.Name(), "step", step, "error", err)
	case step.Action != "":
	case step.Blocker != c.waits:
		l.Log.Info("membership change is waiting", "group", g.Name(), "until", step.Blocker)
	}
	c.waits = step.Blocker
	g.SetChangeBlocker(step.Blocker)
	if step.TransferLeadership && time.Now().After(c.retryAt) {
		if err := l.Transfer(l.Tasks.Ctx, g, ""); err != nil {
			l.Log.Warn("failed to transfer leadership of a group that this node is leaving",
				"group", g.Name(), "error", err)
			c.retryAt = time.Now().Add(transferBackoff) // back off, because each transfer attempt blocks writes
		}
	}
}

// betweenVotes reports whether a group has one voter more or less than a placement gives it. It may then not survive
// the loss of a region, so the next step must follow at once.
func (l *Leader) betweenVotes(g *group.Group) bool {
	voters, _ := g.Electorate()
	return len(voters)%2 != len(l.State.Voters(g.Name()))%2
}

func (l *Leader) endChanges(g *group.Group) {
	if err := g.EndMembershipChanges(); err != nil && !errors.Is(err, group.ErrTransferring) {
		l.Log.Warn("failed to record the end of a membership change", "group", g.Name(), "error", err)
	}
}

// changeMember takes the next step of a membership change. It reads the latest metadata, because a stale copy
// may still list a replica that has been lost.
func (l *Leader) changeMember(g *group.Group, since uint64) (step placement.Step, err error) {
	s, err := l.State.Latest(l.Tasks.Ctx)
	if err != nil {
		return step, err
	}
	if s.Settings[metadata.MembersPaused] != "" {
		return placement.Step{Blocker: "membership changes are paused: phononctl node resume"}, nil
	}
	if metadata.ReplicaOutdated(s, g.Name(), g.Replica()) {
		// Applying the metadata shuts this replica down: its group has been recovered without it.
		l.State.Follow(resp.Str(s.Encode()))
		return step, metadata.ErrStarting
	}
	voters, learners := metadata.ReplicaNames(s.Group(g.Name()))
	began := time.Now()
	members := g.ProbeMembers(since)
	// Dead nodes lose their votes first. A live voter that has merely missed this probe may still be needed.
	dead := metadata.DeadNodes(s)
	rank := func(m status.Member) int { return slices.Index(dead, placement.ReplicaNode(m.Name)) }
	slices.SortStableFunc(members, func(a, b status.Member) int { return rank(b) - rank(a) })
	deadVoters := recheckDead(members, dead, g.Peers(), since, time.Since(began))
	for _, m := range members {
		if metadata.ReplicaWiped(s, m.Name) {
			deadVoters.Wiped = append(deadVoters.Wiped, m.Name)
		}
	}
	step = placement.NextStep(g.Replica(), members, voters, learners, deadVoters)
	if step.Action == "" {
		return step, nil
	}
	if err = g.ChangeMembership(step); errors.Is(err, group.ErrTransferring) {
		return placement.Step{Blocker: err.Error()}, nil
	}
	return step, err
}

// recheckDead tells which voters on dead nodes have returned, and sets Up in those that have reached index since during
// the probe. The probe alone would miss them: it may wait for an election timeout, and it reports lag as down.
func recheckDead(
	members []status.Member, dead []string, peers []status.Peer, since uint64, probeTook time.Duration,
) (voters placement.DeadVoters) {
	for i := range members {
		m := &members[i]
		if !m.Voter || !slices.Contains(dead, placement.ReplicaNode(m.Name)) {
			continue
		}
		returned := m.Up
		for _, p := range peers {
			// A voter with a full disk responds, but stores nothing.
			if p.Replica == m.Name && p.Contact >= 0 && p.Contact <= silenceThreshold && p.Space.Level != status.SpaceFull {
				returned = true
				m.Up = m.Up || p.Contact <= probeTook && p.Last >= since
			}
		}
		if returned {
			voters.Returned = append(voters.Returned, m.Name)
		} else {
			voters.Down = append(voters.Down, m.Name)
		}
	}
	return voters
}
