package backup

import (
	"sync"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/placement"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// restorePollInterval is how often a leader checks the system group's decision on an in-place restore.
const restorePollInterval = time.Second

// Run drives in-place restores to completion or rollback until the node stops. It keeps no state that another
// leader would need, so a restore survives the loss of its client and of any single node.
func (c *Commands) Run() {
	var lease leaseWatch
	for c.Tasks.Pause(restorePollInterval, inPlaceOf(c.State.Load().Settings).ID != "") {
		var following sync.WaitGroup
		groups := c.Groups.All()
		for name, g := range groups {
			if name != placement.System && g.IsLeader() {
				following.Go(func() { c.resolve(g) })
			}
		}
		following.Wait()
		// Only the system group's leader ends a restore: when all groups have applied it, or when it cannot commit.
		s := c.State.Load()
		r := inPlaceOf(s.Settings)
		expired := lease.expired(r)
		systemGroup := groups[placement.System]
		switch {
		case systemGroup == nil || !systemGroup.IsLeader():
			// A new leader restarts the restore's timeout: its client could not renew it without a leader.
			lease = leaseWatch{}
		case r.Step == stepCommitted && c.applied(r.ID):
			c.end(r, "in-place restore completed")
		case r.Step == stepCommitted: // a committed restore is never rolled back
		case r.Outdated(lastRecovery(s)):
			c.end(r, "in-place restore rolled back because a group was recovered")
		case expired:
			c.end(r, "in-place restore rolled back because its client stopped renewing the lease")
		}
	}
}

// resolve applies or aborts the restore staged in g, once the system group has decided its outcome.
func (c *Commands) resolve(g *group.Group) {
	var here fsm.RestoreState
	g.View(func(m fsm.State) { here = m.Restoring() })
	if here.Phase == fsm.RestoreNone {
		return
	}

	run := func(command string) resp.Value {
		return c.Router.Get().RunOne(c.Tasks.Ctx, 0, g.Name(), command, here.ID)
	}
	if here.Phase != fsm.RestoreApplying {
		if known := inPlaceOf(c.State.Load().Settings); known.ID == here.ID && known.Step != stepCommitted {
			return
		}
		// A restore is recorded in the system group before any data group sees it. So if the latest metadata
		// names a different one, this restore has ended.
		s, err := c.State.Latest(c.Tasks.Ctx)
		if err != nil {
			return
		}
		switch r := inPlaceOf(s.Settings); {
		case r.ID != here.ID:
			run(fsm.RestoreAbort)
			return
		case r.Step != stepCommitted:
			return
		}
	}
	// Each call applies one bounded step, and replies 1 until the restore is complete in this group.
	reply := run(fsm.RestoreApply)
	for reply.Int == 1 && g.IsLeader() {
		reply = run(fsm.RestoreApply)
	}
}

// applied reports whether every group has finished applying a restore.
func (c *Commands) applied(id string) bool {
	for _, name := range c.State.Load().RegionNames() {
		if v := c.Router.Get().RunOne(c.Tasks.Ctx, 0, name, fsm.RestoreID); v.IsError() || v.Str == id {
			return false
		}
	}
	return true
}

// end removes r from the metadata, unless it has changed meanwhile.
func (c *Commands) end(r inPlaceRestore, message string) {
	s, err := c.State.Change(c.Tasks.Ctx, func(s *system.State) error {
		if inPlaceOf(s.Settings) != r {
			return errEnded
		}
		clearInPlace(s.Settings, lastRecovery(s))
		if r.Step == stepCommitted && doubtfulID(s.Settings) != r.ID {
			return c.recordSource(s, r.ID)
		}
		return nil
	})
	switch {
	case err != nil: // the next poll retries the change
	case doubtfulID(s.Settings) == r.ID:
		c.Log.Error("a group was recovered during an in-place restore and may have kept its old keys: run the restore again",
			"id", r.ID, "prefix", r.Prefix)
	default:
		c.Log.Info(message, "id", r.ID, "prefix", r.Prefix)
	}
}

// leaseWatch detects an in-place restore whose client has stopped sending PHONON.RESTORE RENEW.
type leaseWatch struct {
	last  inPlaceRestore
	since time.Time
}

// expired reports whether r is a restore that has not changed for longer than [Lease]. Each renewal changes r.Renewals,
// so the lease can be timed on this node's clock alone.
func (w *leaseWatch) expired(r inPlaceRestore) bool {
	if r != w.last {
		w.last = r
		w.since = time.Now()
	}
	return r.ID != "" && time.Since(w.since) > Lease
}
