package admin

import (
	"strings"

	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// transferLeader implements PHONON.TRANSFER-LEADER group [node].
func (c *Commands) transferLeader(args [][]byte) resp.Value {
	name, to := string(args[1]), ""
	switch {
	case len(args) > 3:
		return resp.ErrArity("phonon.transfer-leader")
	case c.State.Load().Group(name) == nil:
		return c.State.NoGroup(args[1])
	case len(args) == 3:
		to = string(args[2])
	}
	if err := c.Leader.TransferGroup(name, to); err != nil {
		return changeFailed(err)
	}
	return resp.OK
}

// proceed implements PHONON.NODE PROCEED.
func (c *Commands) proceed([][]byte) resp.Value {
	c.Membership.Proceed()
	return resp.OK
}

// recover implements PHONON.RECOVER [group [FROM replica [LOSSLESS]]].
func (c *Commands) recover(args [][]byte) resp.Value {
	if len(args) == 1 {
		plans, err := c.Membership.PlanRecoveries()
		if err != nil {
			return resp.Err("ERR " + err.Error())
		}
		return resp.ListOf(plans, c.showRecovery)
	}

	name := string(args[1])
	lossless := len(args) == 5 && strings.EqualFold(string(args[4]), "LOSSLESS")
	switch {
	case c.State.Load().Group(name) == nil:
		return c.State.NoGroup(args[1])
	case (len(args) == 4 || lossless) && strings.EqualFold(string(args[2]), "FROM"):
		if err := c.Membership.Recover(name, string(args[3]), lossless); err != nil {
			return changeFailed(err)
		}
		return resp.OK
	case len(args) != 2:
		return resp.ErrSyntax
	}

	plan, err := c.Membership.PlanRecovery(name)
	if err != nil {
		return resp.Err("ERR " + err.Error())
	}
	return c.showRecovery(plan)
}

func (c *Commands) showRecovery(p membership.RecoveryPlan) resp.Value {
	replicas := resp.ListOf(p.Survivors, func(s membership.Survivor) resp.Value {
		return resp.Fields(
			"node", s.Node,
			"replica", s.Replica,
			"term", s.Position.Term,
			"index", s.Position.Index,
			"wall", s.Wall,
		)
	})
	// Writes may be lost from the last entry's time on, less the possible skew of its leader's clock.
	since := max(0, p.Survivors[0].Wall-clocksync.MaxSkew.Milliseconds())
	return resp.Fields(
		"group", p.Group,
		"from", p.Survivors[0].Replica,
		"wall", since,
		"replicas", replicas,
		"silent", resp.Strs(p.Unreachable...),
		"first", p.First,
		"shortage", c.shortage(p),
		"lossless", p.Lossless,
		"restarted", p.Restarted(),
	)
}

// shortage lists the nodes that lack memory or disk space for the replicas that a recovery would assign them,
// or returns "". A shortage does not block the recovery: the group serves from the nodes that have capacity.
func (c *Commands) shortage(p membership.RecoveryPlan) string {
	before := c.State.Load()
	after, err := system.Decode(before.Encode()) // a deep copy, on which the recovery is tried
	if err != nil || metadata.RecoverGroup(after, p.Group, p.Decision(before), c.HasMirror) != nil {
		return "" // the recovery itself reports this error
	}
	if err := c.Survey.CheckNewReplicas(before, after); err != nil {
		return err.Error()
	}
	return ""
}
