package rebalance

import (
	"errors"
	"sync/atomic"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/redisproto/resp"
)

// stepEvery is how often a leader compares the members of its group with those that the system group
// wants. A replica has to keep up for this long to get a vote.
const stepEvery = time.Second

// ChangeMembers changes the members of the groups that this node leads, one step at a time. Each
// group's leader does that alone: it knows which replicas have all entries, and nobody else can take a
// step at the same time. A change that is cut off is taken up by the next leader.
func (l *Lead) ChangeMembers() {
	changers := map[string]*changer{}
	for l.Tasks.Pause(stepEvery, false) {
		for name, g := range l.Groups() {
			c := changers[name]
			if c == nil {
				c = new(changer)
				changers[name] = c
			}
			if !c.busy.Swap(true) { // a step of one group may take long, and must not hold up the others
				l.Tasks.Go(func() {
					defer c.busy.Store(false)
					c.look(l, g)
				})
			}
		}
	}
}

// changer changes the members of one group while this node leads it.
type changer struct {
	busy atomic.Bool
	// led says whether this node led the group at the last look, and applied is the last entry that it had
	// applied then. A replica that has this entry keeps up. If this node did not lead at the last look,
	// applied is not used: a node that has just started has applied few entries, and a replica that is far
	// behind may have them, too.
	led     bool
	applied uint64
	waits   string    // what the next step waits for
	later   time.Time // until when the leadership is not handed over, after an attempt has failed
}

// look takes the next step if one is due.
func (c *changer) look(l *Lead, g *group.Group) {
	led, since := c.led, c.applied
	c.led = g.IsLeader()
	c.applied, _ = g.Digest()
	if !c.led || metadata.Placed(l.State.Load(), g.Name(), g.Configuration()) {
		c.waits = ""
		g.SetChangeBlocker("")
		return
	}
	if !led {
		return
	}
	step, err := l.changeMember(g, since)
	switch {
	case err != nil:
		l.Log.Warn("could not change the members of the group", "group", g.Name(), "step", step, "error", err)
	case step.Action != "":
		l.Log.Info("changed the members of the group", "group", g.Name(), "step", step.Action, "replica", step.Name)
	case step.Blocker != c.waits:
		l.Log.Info("the members of the group have to be changed, which waits", "group", g.Name(), "until", step.Blocker)
	}
	c.waits = step.Blocker
	g.SetChangeBlocker(step.Blocker)
	if step.TransferLeadership && time.Now().After(c.later) {
		if err := l.HandOver(l.Tasks.Ctx, g, ""); err != nil {
			l.Log.Warn("could not hand over the leadership of a group that this node leaves", "group", g.Name(), "error", err)
			c.later = time.Now().Add(shedEvery) // writes wait during each attempt
		}
	}
}

// changeMember takes the next step. It asks the leader of the system group what is wanted, because an
// older state may want a replica that is lost.
func (l *Lead) changeMember(g *group.Group, since uint64) (step placement.Step, err error) {
	s, err := l.State.Latest(l.Tasks.Ctx)
	if err != nil {
		return step, err
	}
	if s.Settings[metadata.MembersPaused] != "" {
		return placement.Step{Blocker: "changes of members are paused: phononctl node resume"}, nil
	}
	if metadata.Outdated(s, g.Name(), g.Replica()) {
		l.State.Follow(resp.Str(s.Encode())) // which ends the use of this replica: what it leads is not the group that the state describes
		return step, metadata.ErrNotUp
	}
	voters, learners := metadata.Names(s.Group(g.Name()))
	step = placement.NextStep(g.Replica(), g.ProbeMembers(since), voters, learners)
	if step.Action == "" {
		return step, nil
	}
	if err = g.ChangeMembership(step); errors.Is(err, group.ErrTransferring) {
		return placement.Step{Blocker: err.Error()}, nil
	}
	return step, err
}
