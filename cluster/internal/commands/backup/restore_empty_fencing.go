package backup

import (
	"slices"

	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// This file fences the writes of a restore into an empty cluster. A partitioned node can neither learn that its restore
// was stopped, nor recall the requests that it has sent, so the groups have to reject them.
//
// A writer first reads the group's last flush, and then confirms its right to write in the metadata. Whoever revokes
// that right flushes every group afterwards, and only then admits other writes. A delayed request therefore either
// precedes that flush, or names an earlier one and fails.

// confirmedFlush is a group's last flush at a time when the restore was still loading.
type confirmedFlush struct{ restore, version string }

// loadItems stores items with [fsm.RestoreKeys] or [fsm.RestoreNodelists], unless the restore has been stopped.
func (c *Commands) loadItems(id, command string, items []fsm.BackupItem) resp.Value {
	allowed := func(s *system.State) bool { return loading(s, id) }
	return c.sumOfItems(items, func(group, items string) resp.Value {
		cached, _ := c.flushes.Load(group)
		last, _ := cached.(confirmedFlush)
		if last.restore != id {
			last = confirmedFlush{restore: id}
		}
		reply := c.runFenced(group, &last.version, allowed, command, items)
		c.flushes.Store(group, last)
		return reply
	})
}

// flushGroups deletes all keys if the metadata allows it, and fences off the requests that are in flight.
func (c *Commands) flushGroups(allowed func(*system.State) bool) resp.Value {
	return sumOfGroups(c.State.Load().RegionNames(), func(group string) resp.Value {
		return c.runFenced(group, new(string), allowed, fsm.RestoreFlush)
	})
}

// runFenced runs a command whose first argument is the version of the group's last flush. If *version is empty or
// outdated, it reads and confirms the current one.
func (c *Commands) runFenced(
	group string, version *string, allowed func(*system.State) bool, command string, args ...string,
) resp.Value {
	for {
		if *version != "" {
			reply := c.run(group, slices.Concat([]string{command, *version}, args)...)
			if reply.Str != fsm.ErrFlushed.Str {
				return reply
			}
		}
		last := c.run(group, fsm.RestoreLastFlush)
		if last.IsError() {
			return last
		}
		if reply := c.confirm(allowed); reply.IsError() {
			return reply
		}
		*version = last.Str
	}
}

// confirm replies with an error unless a linearizable read of the metadata allows a write.
func (c *Commands) confirm(allowed func(*system.State) bool) resp.Value {
	switch s, err := c.State.Latest(c.Peers.Ctx); {
	case err != nil:
		return errReply(err)
	case !allowed(s):
		return errReply(errEnded)
	}
	return resp.OK
}
