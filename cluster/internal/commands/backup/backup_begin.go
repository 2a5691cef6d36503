package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"phonond/cluster/internal/commands/settings"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// beginBackup implements PHONON.BACKUP BEGIN [restore-id]. It changes no replicated state, and needs no quorum in the
// system group.
func (c *Commands) beginBackup(client *redisproto.Client, args [][]byte) resp.Value {
	if len(args) > 3 {
		return resp.ErrSyntax
	}
	var warnings []string
	if !c.refresh() {
		warnings = append(warnings, fmt.Sprintf(
			"the system group was unavailable, so users, settings, rules and functions are those that node %s last knew",
			c.Peers.Self))
	}

	if reply := c.checkNotRestoring(args[2:]); reply.IsError() {
		return reply
	}
	s := c.State.Load()
	table, err := migration.RoutingTable(s, nil)
	if err != nil {
		return errReply(err)
	}

	// A cut is a set of snapshots, one per group, that together hold each key once, even during a migration. Opening it
	// records in cut.down the groups that did not answer. The backup goes on without them, and names what it lacks.
	cut := &cut{Commands: c, state: s, owners: table.Owners(s.RegionNames()), down: map[string]bool{}}
	snapshots, reply := cut.open(client.Context())
	if reply.IsError() {
		return reply
	}
	groups := resp.ListOf(snapshots, func(s snapshot) resp.Value { return s.reply })
	var missing []resp.Value
	for _, name := range cut.owners {
		if cut.down[name] {
			missing = append(missing, resp.Fields("group", name, "keys", resp.Strs(describeKeys(s, name)...)))
		}
	}

	var token uint64
	if len(cut.down) > 0 { // a surviving replica may know the tokens of a group without a quorum
		if token, err = c.Survey.LastToken(); err != nil {
			return errStopping
		}
	}
	users := s.Users
	if !c.mayCall(client, "acl", "list") {
		users = nil
		warnings = append(warnings, fmt.Sprintf(
			"the backup has no users, because user %q lacked the permission +acl|list", client.User()))
	}
	return resp.Fields("groups", groups, "missing", resp.List(missing...), "token", token, "origin", origin(s),
		"lineage", c.State.Identity(s).Lineage,
		"users", mapReply(users), "settings", mapReply(settings.Stored(s.Settings)), "warnings", resp.Strs(warnings...))
}

// refresh updates this node's metadata, and reports whether the system group has answered.
func (c *Commands) refresh() bool {
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, metadata.FollowTimeout)
	defer cancel()
	_, err := c.State.Refresh(ctx)
	return err == nil
}

// mayCall reports whether the client's user may run a command.
func (c *Commands) mayCall(client *redisproto.Client, words ...string) bool {
	var args [][]byte
	for _, word := range words {
		args = append(args, []byte(word))
	}
	allowed, _ := c.Server.Get().MayCall(client.User(), args)
	return allowed || client.MayUseAll()
}

func mapReply(m map[string]string) resp.Value {
	var pairs []resp.Value
	for _, name := range slices.Sorted(maps.Keys(m)) {
		pairs = append(pairs, resp.Str(name), resp.Str(m[name]))
	}
	return resp.Pairs(pairs...)
}

// describeKeys names the keys that a group owns, before or after the current migration.
func describeKeys(s *system.State, group string) (list []string) {
	add := func(keys string, ranges []system.Slots) {
		if len(ranges) > 1 || s.Migration != nil {
			keys = "some or all " + keys
		}
		if slices.ContainsFunc(ranges, func(r system.Slots) bool { return r.Region == group }) && !slices.Contains(list, keys) {
			list = append(list, keys)
		}
	}

	places := []system.KeyPlacement{s.KeyPlacement()}
	if s.Migration != nil {
		places = append(places, s.Migration.Destination())
	}
	for _, p := range places {
		add("keys that match no placement rule", p.Slots)
		for _, r := range p.Rules {
			ranges := p.Spread
			if r.Region != "" {
				ranges = []system.Slots{{Region: r.Region}}
			}
			add(fmt.Sprintf("keys with the prefix %q", r.Prefix), ranges)
		}
	}
	return list
}
