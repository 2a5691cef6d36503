package backup

import (
	"sync"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/placement"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// followEvery is how often a node compares the groups that it leads with the system group's decision on a restore in place.
const followEvery = time.Second

// Run completes restores in place, or rolls them back, until the node stops. It keeps no state that another leader would need, so
// neither the client nor any single node has to survive.
func (c *Commands) Run() {
	var lease leaseWatch
	for c.Tasks.Pause(followEvery, InPlaceOf(c.State.Load().Settings).ID != "") {
		var following sync.WaitGroup
		groups := c.Groups()
		for name, g := range groups {
			if name != placement.System && g.IsLeader() {
				following.Go(func() { c.follow(g) })
			}
		}
		following.Wait()
		s := c.State.Load()
		r := InPlaceOf(s.Settings)
		switch expired, g := lease.expired(r), groups[placement.System]; {
		case g == nil || !g.IsLeader():
			lease = leaseWatch{} // a new leader grants a whole lease: renewals fail while there is none
		case r.Step == Committed && c.applied(r.ID):
			c.end(r, "a restore in place is complete")
		case r.Step == Committed:
		case r.Outdated(lastRecovery(s)):
			c.end(r, "a restore in place was rolled back, because a group was recovered")
		case expired:
			c.end(r, "a restore in place was rolled back, because its client has stopped")
		}
	}
}

// follow applies or aborts the restore that a group has, if that is decided.
func (c *Commands) follow(g *group.Group) {
	var here fsm.RestoreState
	g.View(func(m *fsm.Machine) { here = m.Restoring() })
	if here.Phase == fsm.RestoreNone {
		return
	}
	run := func(command string) resp.Value { return c.Router().RunOne(c.Tasks.Ctx, 0, g.Name(), command, here.ID) }
	if here.Phase != fsm.RestoreApplying {
		if known := InPlaceOf(c.State.Load().Settings); known.ID == here.ID && known.Step != Committed {
			return
		}
		// The system group knew the restore before this group did. So if its latest state has another one, this one has ended.
		s, err := c.State.Latest(c.Tasks.Ctx)
		if err != nil {
			return
		}
		switch r := InPlaceOf(s.Settings); {
		case r.ID != here.ID:
			run(fsm.RestoreAbort)
			return
		case r.Step != Committed:
			return
		}
	}
	reply := run(fsm.RestoreApply)
	for reply.Int == 1 && g.IsLeader() {
		reply = run(fsm.RestoreApply)
	}
}

// applied reports whether all groups are done with a restore.
func (c *Commands) applied(id string) bool {
	for _, name := range c.State.Load().RegionNames() {
		if v := c.Router().RunOne(c.Tasks.Ctx, 0, name, fsm.RestoreID); v.IsError() || v.Str == id {
			return false
		}
	}
	return true
}

// end ends a restore, unless it has changed.
func (c *Commands) end(r InPlace, message string) {
	s, err := c.State.Change(c.Tasks.Ctx, func(s *system.State) error {
		if InPlaceOf(s.Settings) != r {
			return ErrEnded
		}
		End(s.Settings, lastRecovery(s))
		return nil
	})
	switch {
	case err != nil: // the next round tries again
	case Doubtful(s.Settings) == r.ID:
		c.Log.Error("a group was recovered during a restore in place, and may have kept its old keys: run the restore again", "id", r.ID, "prefix", r.Prefix)
	default:
		c.Log.Info(message, "id", r.ID, "prefix", r.Prefix)
	}
}

// leaseWatch measures how long a restore has not changed.
type leaseWatch struct {
	last  InPlace
	since time.Time
}

func (w *leaseWatch) expired(r InPlace) bool {
	if r != w.last {
		w.last, w.since = r, time.Now()
	}
	return r.Renewals > 0 && time.Since(w.since) > Lease
}
