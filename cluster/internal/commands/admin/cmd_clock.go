package admin

import (
	"fmt"
	"strings"
	"time"

	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
	"phonond/redisproto/resp"
)

// clock implements PHONON.CLOCK [SET [DRYRUN]].
//
// SET replies with the groups whose wall time needed correcting.
func (c *Commands) clock(args [][]byte) resp.Value {
	set, dry := false, false
	for i, a := range args[1:] {
		switch word := strings.ToUpper(string(a)); {
		case i == 0 && word == "SET":
			set = true
		case i == 1 && word == "DRYRUN":
			dry = true
		default:
			return resp.ErrSyntax
		}
	}
	c.Clock.Poll()
	f := c.Clock.Clocks.Comparison()
	if !set {
		return c.listClocks(f)
	}

	if !f.Agreed {
		return resp.Err("ERR the time cannot be set: the nodes' clocks disagree and no majority agrees on the time: " +
			"synchronize them with NTP first")
	}
	var done []resp.Value
	for _, g := range f.Groups {
		if !g.Wrong {
			continue
		}
		row := c.correctTime(g, dry)
		if row.IsError() {
			return row
		}
		done = append(done, row)
	}
	return resp.List(done...)
}

// correctTime sets a group's wall time. With dry, it only reports the effect.
func (c *Commands) correctTime(g clocksync.Group, dry bool) resp.Value {
	expires := c.expiring(g.Name)
	if expires.IsError() {
		return expires
	}
	by := -g.Ahead
	if !dry {
		var err error
		if by, err = c.Clock.SetTime(g.Name); err != nil {
			return route.ErrorReply(err)
		}
		// The adjustment should cancel out the offset that was measured before.
		if (by + g.Ahead).Abs() > clocksync.MaxSkew {
			return resp.Err(fmt.Sprintf("ERR the time of group %s may not have been set as planned: its leader or its time changed meanwhile; "+
				"check it with phononctl clock", g.Name))
		}
		c.Log.Info("an operator set the cluster wall time", "group", g.Name, "by", by)
	}
	return resp.Fields("group", g.Name, "moved_ms", by.Milliseconds(), "expiring_keys", expires.Int)
}

// expiring counts a group's keys that have a TTL.
func (c *Commands) expiring(group string) resp.Value {
	if group == placement.System {
		return resp.Int(0)
	}
	reply := c.Router.Get().RunOne(c.Peers.Ctx, 0, group, "keyspace")
	if reply.IsError() {
		return reply
	}
	total := int64(0)
	for _, db := range reply.Elems { // each element holds: database, keys, keys with a TTL, mean TTL
		total += db.Elems[2].Int
	}
	return resp.Int64(total)
}

func (c *Commands) listClocks(f *clocksync.Comparison) resp.Value {
	nodes := resp.ListOf(f.Clocks, func(c clocksync.Clock) resp.Value {
		return resp.Fields("node", c.Node, "known", c.Known, "ahead_ms", c.Ahead.Milliseconds(),
			"error_ms", c.Error.Milliseconds(), "wrong", c.Wrong)
	})
	groups := resp.ListOf(f.Groups, func(g clocksync.Group) resp.Value {
		return resp.Fields("group", g.Name, "leader", g.Leader, "ahead_ms", g.Ahead.Milliseconds(), "wrong", g.Wrong)
	})
	now, _ := c.Clock.Clocks.Now()
	return resp.Fields(
		"agreed", f.Agreed,
		"time", time.UnixMilli(now).UTC().Format(time.RFC3339),
		"nodes", nodes,
		"groups", groups,
	)
}
