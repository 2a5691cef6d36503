package admin

import (
	"slices"
	"strings"

	"phonond/cluster/internal/control/clocksync"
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

// recover implements PHONON.RECOVER group [FROM replica].
func (c *Commands) recover(args [][]byte) resp.Value {
	name := string(args[1])
	switch {
	case c.State.Load().Group(name) == nil:
		return c.State.NoGroup(args[1])
	case len(args) == 4 && strings.EqualFold(string(args[2]), "FROM"):
		if err := c.Membership.Recover(name, string(args[3])); err != nil {
			return changeFailed(err)
		}
		return resp.OK
	case len(args) != 2:
		return resp.ErrSyntax
	}

	list, unreachable, first, err := c.Membership.Recoverable(name)
	if err != nil {
		return resp.Err("ERR " + err.Error())
	}
	var found []resp.Value
	for _, s := range list {
		found = append(found, resp.Fields(
			"node", s.Node,
			"replica", s.Replica,
			"term", s.Position.Term,
			"index", s.Position.Index,
			"wall", s.Wall,
		))
	}

	// Writes may be lost from the last entry's time on, less the possible skew of its leader's clock.
	since := max(0, list[0].Wall-clocksync.MaxSkew.Milliseconds())
	return resp.Fields(
		"group", name,
		"from", list[0].Replica,
		"wall", since,
		"replicas", resp.List(found...),
		"silent", resp.Strs(unreachable...),
		"first", first,
		"shortage", c.shortage(name, list[0].Replica, unreachable),
	)
}

// shortage lists the nodes that lack memory or disk space for the replicas that a recovery would assign them,
// or returns "". A shortage does not block the recovery: the group serves from the nodes that have capacity.
func (c *Commands) shortage(name, from string, unreachable []string) string {
	before := c.State.Load()
	up := slices.DeleteFunc(before.NodeIDs(), func(id string) bool { return slices.Contains(unreachable, id) })
	after, err := system.Decode(before.Encode()) // a deep copy, on which the recovery is tried
	if err != nil || metadata.RecoverGroup(after, name, from, up, c.HasMirror) != nil {
		return "" // the recovery itself reports this error
	}
	if err := c.Survey.CheckNewReplicas(before, after); err != nil {
		return err.Error()
	}
	return ""
}
