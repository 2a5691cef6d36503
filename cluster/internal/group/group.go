package group

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/reads"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/group/sessions"
	"phonond/cluster/internal/group/waiters"
	"phonond/cluster/internal/group/watchdog"
	"phonond/cluster/internal/tasks"
)

// Group is one replica of a Raft group. The package comment describes its components and their locks.
type Group struct {
	cfg   Config
	log   *slog.Logger
	tasks tasks.Tasks // the goroutines of all components

	raft  *raftshim.Raft
	state applied.State
	locks *lockstats.Tracker

	lead      *leadership.Tracker
	terms     *leadership.Terms
	elections *leadership.Elections

	budget    *admission.Budget
	admission *admission.Controller
	// reportsWanted makes [Group.poll] ask the other replicas before they are due.
	reportsWanted chan struct{}
	queue         *proposer.Queue
	proposer      *proposer.Proposer

	local      *localReader
	reader     *reads.Reader
	lease      *reads.Lease
	everywhere *reads.Everywhere

	sessions *sessions.Expirer
	waiters  *waiters.Service
	scripts  *scripts.Runner

	applier   *applier
	snapshots *snapshotter
	members   *membership
	watchdog  *watchdog.Watchdog
	logEnds   logEnds

	fenced atomic.Bool
	closed atomic.Bool // set by Close and Recover
}

// Open starts the replica. If Open cannot read the storage, it returns an error and leaves the
// storage unchanged.
func Open(cfg Config) (*Group, error) {
	g := &Group{cfg: cfg.withDefaults(), log: cfg.Log.With("group", cfg.Name)}
	g.tasks.Ctx, g.tasks.Cancel = context.WithCancel(context.Background())
	ctx := g.tasks.Ctx
	if cfg.OpenContext != nil {
		defer context.AfterFunc(cfg.OpenContext, g.tasks.Cancel)()
	}

	g.fenced.Store(cfg.Fenced)
	g.wire()
	if err := g.raft.Start(ctx, g.cfg.raftConfig(), g.applier, g.admission); err != nil {
		g.tasks.Cancel()
		g.raft.Close()
		return nil, fmt.Errorf("group %s: %w", cfg.Name, err)
	}
	g.logEnds.begin(g.raft.LastIndex())

	g.tasks.Go(g.elections.WatchLeader)
	g.tasks.Go(g.elections.WatchForFailover)
	g.tasks.Go(g.proposer.Run)
	g.tasks.Go(g.snapshots.run)
	g.tasks.Go(g.poll)
	g.tasks.Go(g.sessions.Run)
	g.tasks.Go(func() { g.watchdog.Run(ctx) })
	g.tasks.Go(func() { g.lease.Maintain(ctx) })
	g.tasks.Go(func() { g.everywhere.Run(ctx) })
	if cfg.Outbox != nil {
		g.tasks.Go(func() { cfg.Outbox.Run(ctx) })
	}
	if len(g.raft.OtherVoters()) == 0 { // a sole voter, as after a recovery, has no leader to wait for
		g.raft.Campaign()
	}
	return g, nil
}

// Name returns the group's name.
func (g *Group) Name() string { return g.cfg.Name }

// Replica returns the name of this replica.
func (g *Group) Replica() string { return g.cfg.Replica }

// fatal stops the replica after an unrecoverable error, unless it has already failed.
func (g *Group) fatal(err error) {
	if g.state.Fail() {
		g.abort(err)
	}
}

// abort fails the requests of a replica whose state is marked as failed, and calls Config.Fatal. It may block, and no
// lock may be held.
func (g *Group) abort(err error) {
	g.lead.Abandon() // a period that begins after this line finds the state failed, and ends itself
	g.sessions.End(nil)
	g.waiters.FailAll()
	g.state.End(groupapi.ErrStopped)
	g.cfg.Fatal(fmt.Errorf("group %s: %w", g.cfg.Name, err))
}

// Drain rejects new requests and waits for those in flight.
func (g *Group) Drain() {
	g.tasks.Cancel()
	g.queue.Close(groupapi.ErrStopped)
	g.scripts.Close(groupapi.ErrStopped)
	g.waiters.FailAll()
	// This includes the entries in flight, whose futures would never complete once raft has shut down
	// (hashicorp/raft#498).
	g.tasks.Wait()
}

// Close stops the replica and closes its storage. The replica remains a member of the group.
//
// On the leader, call [Group.TransferLeadership] first, or the group is leaderless until the next election.
// Also close the peer connections first, because Close waits for raft's goroutines, which may be blocked on
// them. It does nothing after Close or [Group.Recover].
func (g *Group) Close() error {
	if g.closed.Swap(true) {
		return nil
	}
	return errors.Join(g.halt(), g.raft.Close())
}

// Isolate disconnects the replica from its group, so that it acknowledges no entries and grants no votes. Only
// Close or Recover may be called afterwards.
func (g *Group) Isolate() { g.raft.Disconnect() }

// halt stops everything but the storage.
func (g *Group) halt() error {
	g.Drain()
	defer g.state.End(groupapi.ErrStopped)
	return g.raft.Stop()
}
