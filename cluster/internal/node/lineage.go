package node

import (
	"context"
	"slices"
	"sync/atomic"

	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/route"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// lineageCalls appends the cluster's identity to the calls of commands with the flag [command.Lineage].
//
// A restore changes the identity, and the groups may open the restored keys before this node learns of that. So the
// node rejects such calls from the moment that it knows of the restore, which waits until those in flight have ended.
type lineageCalls struct {
	state     *metadata.State
	inFlight  atomic.Int64
	refreshed atomic.Bool // the node has tried to fetch the metadata, since it may have been down during a restore
}

func needsLineage(c command.Call) bool { return c.Spec.Has(command.Lineage) }

// do is [route.Router.Do] for calls of which some need the identity.
func (l *lineageCalls) do(ctx context.Context, r *route.Router, calls []command.Call) []resp.Value {
	if !l.refreshed.Load() {
		l.state.TryRefresh()
		l.refreshed.Store(true)
	}
	l.inFlight.Add(1) // before the metadata is loaded, so that busy cannot miss these calls
	defer l.inFlight.Add(-1)
	s := l.state.Load()
	if backup.LineageMayChange(s) {
		// The other calls may be of other clients, and an in-place restore has not blocked their keys yet.
		return rejectLineage(ctx, r, calls)
	}

	identity := []byte(l.state.Identity(s).String())
	calls = slices.Clone(calls) // the server passes the unexecuted ones again
	for i, c := range calls {
		if needsLineage(c) {
			calls[i].Args = append(slices.Clip(c.Args), identity)
		}
	}
	return r.Do(ctx, calls)
}

// rejectLineage rejects the calls that need the identity, and executes the others.
func rejectLineage(ctx context.Context, r *route.Router, calls []command.Call) []resp.Value {
	var replies []resp.Value
	if others := slices.DeleteFunc(slices.Clone(calls), needsLineage); len(others) > 0 {
		replies = r.Do(ctx, others)
	}
	for i, c := range calls {
		if needsLineage(c) {
			replies = slices.Insert(replies, i, backup.ErrRestoring)
		}
	}
	return replies
}

// busy reports whether calls are in flight with an identity that a restore in s is about to change.
func (l *lineageCalls) busy(s *system.State) bool {
	return backup.LineageMayChange(s) && l.inFlight.Load() > 0
}
