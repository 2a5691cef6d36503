package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// Each group has its own log, so the snapshots of a backup cannot all be taken at the same instant. A key that migrates
// between two groups meanwhile could end up in both snapshots, or in neither. A cut is a set of snapshots, one per
// group, between which no key has changed its owner.
//
// To find one, this file compares the snapshots' [fsm.Ownership], which says how far a migration has come in a group. A
// migration takes the slots in ascending order: the source closes them to clients, the target stores their keys and
// opens them, and the source then clears (deletes) its copies.

// These limits keep PHONON.BACKUP BEGIN within phononctl's default timeout.
const (
	// ownerTimeout is how long a backup waits for a group that owns keys. It covers an election.
	ownerTimeout = 10 * time.Second
	// cutTimeout is how long a backup looks for an instant at which no keys change groups.
	cutTimeout = 3 * time.Second
)

var (
	errNoCut   = resp.Err("TRYAGAIN cannot take a consistent backup: keys kept moving between regions; retry after the migration")
	errStale   = resp.Err("TRYAGAIN this node has not learned the latest key placement yet; retry shortly")
	errAllDown = resp.Err("ERR this node cannot reach the leader of any group: try another node, and see phononctl status")
)

// cut opens snapshots of the available groups that together hold each key once, even during a migration (ADR 47).
type cut struct {
	*Commands
	state  *system.State   // the metadata from before the first snapshot
	owners []string        // the groups that can own keys according to state
	down   map[string]bool // the groups that did not answer
}

// snapshot is a group's open reader.
type snapshot struct {
	reply resp.Value // from [Commands.OpenReader]
	fsm.Ownership
}

func (s snapshot) reader() string { return s.reply.Field("reader").Str }

// open takes rounds of snapshots until two in a row have the same ownerships, which therefore all held at one instant
// between the rounds. It returns the earlier round: in the later one, a source may have deleted keys that their
// destination had not opened at the time of its own snapshot.
func (c *cut) open(ctx context.Context) ([]snapshot, resp.Value) {
	// Ask a running migration to pause between its chunks, so that two rounds have a chance to agree.
	resume := c.Table.Load().Progress().Hold()
	defer resume()

	earlier, reply := c.round(ctx)
	for deadline := time.Now().Add(cutTimeout); !reply.IsError(); {
		var later []snapshot
		later, reply = c.round(ctx)
		if !reply.IsError() && slices.EqualFunc(earlier, later, sameOwnership) {
			c.release(later)
			reply = c.accept(earlier)
			break
		}
		c.release(earlier)
		earlier = later
		if !reply.IsError() && time.Now().After(deadline) {
			reply = errNoCut
		}
	}
	if reply.IsError() {
		c.release(earlier)
		return nil, reply
	}
	return earlier, reply
}

// round opens a snapshot of each group that is not down. The caller must release them even after a failure.
func (c *cut) round(ctx context.Context) (opened []snapshot, failure resp.Value) {
	names := slices.DeleteFunc(c.state.RegionNames(), func(name string) bool { return c.down[name] })
	replies := tasks.Map(names, func(name string) resp.Value {
		timeout := rpc.Timeout
		if slices.Contains(c.owners, name) {
			timeout = ownerTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return c.Router.Get().RunOne(ctx, 0, name, fsm.OpenBackup)
	})
	for i, reply := range replies {
		switch {
		case reply.IsOutage():
			c.down[names[i]] = true
		case reply.IsError():
			failure = reply
		default:
			s := snapshot{reply: reply}
			if err := json.Unmarshal([]byte(s.reply.Field("ownership").Str), &s.Ownership); err != nil {
				failure = errReply(fmt.Errorf("decode the ownership of group %s: %w", names[i], err))
			}
			opened = append(opened, s)
		}
	}
	if len(opened) == 0 && !failure.IsError() {
		failure = errAllDown
	}
	return opened, failure
}

// accept makes the readers omit the copies of keys that another group owns.
func (c *cut) accept(snapshots []snapshot) resp.Value {
	// If a snapshot shows a migration that c.state does not know, c.owners is out of date: keys may have moved to a
	// group that is down, and the backup would not report them as missing. It is then safe only with all groups.
	if slices.ContainsFunc(snapshots, func(s snapshot) bool { return s.Move > c.state.LastMigration }) {
		if !c.refresh() || len(snapshots) < len(c.State.Load().Regions) {
			return errStale
		}
	}
	replies := tasks.Map(snapshots, func(s snapshot) resp.Value {
		return c.callReader(restrictRequest(s.reader(), ownerships(snapshots)))
	})
	for _, reply := range replies {
		if reply.IsError() {
			return reply
		}
	}
	return resp.OK
}

// release closes readers in the background, so that the next round follows at once.
func (c *cut) release(snapshots []snapshot) {
	for _, s := range snapshots {
		c.Tasks.Go(func() { c.callReader(closeRequest(s.reader())) })
	}
}

// sameOwnership ignores Cleared, because a source deletes only copies of keys that it has already handed over.
func sameOwnership(a, b snapshot) bool {
	a.Cleared = b.Cleared
	return reflect.DeepEqual(a.Ownership, b.Ownership)
}

// withClearedOpen returns a copy of cut in which every slot that a source has cleared counts as opened by the targets.
// That is normally true already. But a target that was recovered from quorum loss may have lost the entry that opened
// the slots. Its copies of those keys are the only ones left, so the backup must not omit them.
func withClearedOpen(cut []fsm.Ownership) []fsm.Ownership {
	cut = slices.Clone(cut)
	for i, target := range cut {
		cut[i].Opened = map[string]int{}
		maps.Copy(cut[i].Opened, target.Opened)
		for _, source := range cut {
			if source.Plan == target.Plan && source.Move == target.Move {
				cut[i].Opened[source.Group] = max(target.Opened[source.Group], source.Cleared)
			}
		}
	}
	return cut
}

func ownerships(snapshots []snapshot) (list []fsm.Ownership) {
	for _, s := range snapshots {
		list = append(list, s.Ownership)
	}
	return list
}

// ownedBy returns a filter that accepts the items of a group's snapshot that belong in the backup. Of several copies of
// a key, that is the one with the highest [fsm.Ownership.Claim]. The filter is nil if no key has ever migrated.
func ownedBy(group string, cut []fsm.Ownership) (_ func(fsm.BackupItem) bool, err error) {
	if !slices.ContainsFunc(cut, func(o fsm.Ownership) bool { return o.Move > 0 }) {
		return nil, nil
	}
	cut = withClearedOpen(cut)
	plans := make([]fsm.MigrationPlan, len(cut))
	for i, o := range cut {
		if o.Move > 0 {
			plans[i], err = migration.ParsePlan(o.Plan)
			if err != nil {
				return nil, err
			}
		}
	}
	return func(item fsm.BackupItem) bool {
		var own, highest uint64
		for i := range cut {
			claim := cut[i].Claim(plans[i], item.Key)
			highest = max(highest, claim)
			if cut[i].Group == group {
				own = claim
			}
		}
		return own > 0 && own == highest
	}, nil
}
