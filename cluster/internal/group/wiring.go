package group

import (
	"time"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/answer"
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
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// wire creates the components from the bottom up. A callback that leads to a higher one is a closure over g.
func (g *Group) wire() {
	cfg := &g.cfg
	g.raft = raftshim.New(raftshim.Config{
		Storage:       cfg.Storage,
		Stream:        cfg.Stream,
		Servers:       cfg.Servers,
		RPCTimeout:    cfg.Timing.RPC,
		DiskStall:     cfg.Timing.DiskStall,
		Space:         cfg.Space,
		Essential:     leadership.OpensTerm,
		CheckPosition: cfg.CheckPosition,
		Uptime:        cfg.Clocks.Uptime,
		PriorGrant:    cfg.Timing.PriorLeaseGrant,
		Pipeline:      cfg.Limits.Pipeline,
		Fatal:         g.fatal,
		Log:           g.log,
		PeerSpace:     func(voter string) status.Space { return g.admission.VoterSpace(voter) },
		LogWritten:    func(began time.Time) { observe(cfg.Timers.LogWrite, began) },
	})
	g.locks = lockstats.New()
	g.budget.Limit = cfg.Limits.QueueBytes
	g.admission = &admission.Controller{
		Replica:    cfg.Replica,
		State:      &g.state,
		Lead:       &g.lead,
		Log:        g.log,
		Voters:     g.raft.Voters,
		Space:      cfg.Space,
		MemoryFull: cfg.MemoryFull,
		Changed:    func() { g.queue.Wake() }, // keys may have expired while the disks were full
	}
	g.queue = proposer.NewQueue(proposer.QueueConfig{
		State:         &g.state,
		Lead:          &g.lead,
		Admission:     g.admission,
		CanChunk:      cfg.Features.CanChunk,
		EntryBytes:    cfg.Limits.EntryBytes,
		EntryRequests: cfg.Limits.EntryRequests,
	})
	g.wireReads()
	g.wireRequests()
	g.wireLeadership()
	g.proposer = &proposer.Proposer{
		Queue:        g.queue,
		Scripts:      g.scripts,
		Waiters:      g.waiters,
		Raft:         g.raft,
		State:        &g.state,
		Lead:         &g.lead,
		Terms:        g.terms,
		Admission:    g.admission,
		Tasks:        &g.tasks,
		Log:          g.log,
		FeatureLevel: cfg.Features.Level,
		ManyWaiters:  cfg.Limits.EntryWaiters,
		Committed:    func(proposed time.Time) { observe(cfg.Timers.Commit, proposed) },
	}
	g.wireState()
	g.members = &membership{cfg: cfg, raft: g.raft, lead: &g.lead, lease: g.lease, queue: g.queue, stopped: g.tasks.Ctx}
	g.members.slot = make(chan struct{}, 1)
}

func (g *Group) wireReads() {
	cfg := &g.cfg
	g.lease = &reads.Lease{
		Raft:   g.raft,
		Peers:  cfg.Peers,
		Lead:   &g.lead,
		Grant:  cfg.Timing.LeaseGrant,
		Uptime: cfg.Clocks.Uptime,
	}
	g.reader = reads.NewReader(reads.Config{
		Raft:           g.raft,
		Peers:          cfg.Peers,
		State:          &g.state,
		Lead:           &g.lead,
		Admission:      g.admission,
		Lease:          g.lease,
		AfterNextEntry: g.queue.AfterNextEntry,
		Execute:        g.Read,
		RoundTimeout:   cfg.Timing.pollTimeout(),
	})
	g.everywhere = reads.NewEverywhere(reads.EverywhereConfig{
		Replica: cfg.Replica,
		Raft:    g.raft,
		Peers:   cfg.Peers,
		State:   &g.state,
		Lead:    &g.lead,
		Reader:  g.reader,
		Uptime:  cfg.Clocks.Uptime,
	})
}

// wireRequests creates the components that hold a leader's requests and sessions.
func (g *Group) wireRequests() {
	cfg := &g.cfg
	g.sessions = sessions.NewExpirer(sessions.Config{
		State:       &g.state,
		Lead:        &g.lead,
		Tasks:       &g.tasks,
		Table:       cfg.Machine.Table,
		Propose:     g.queue.Propose,
		CanDrain:    cfg.Features.CanDrain,
		DrainGrants: cfg.Limits.DrainGrants,
	})
	g.waiters = &waiters.Service{
		State:     &g.state,
		Lead:      &g.lead,
		Admission: g.admission,
		Queue:     g.queue,
		Waited:    g.locks.Waited,
		PerKey:    cfg.Limits.EntryWaiters,
		Confirm:   func(done func(answer.Confirmation)) { g.reader.Confirm(false, done) },
	}
	g.scripts = scripts.NewRunner(scripts.Config{
		Host:       cfg.Scripts,
		Table:      cfg.Machine.Table,
		State:      &g.state,
		Lead:       &g.lead,
		Admission:  g.admission,
		Budget:     &g.budget,
		Queue:      g.queue,
		Reader:     g.reader,
		Tasks:      &g.tasks,
		Awaited:    g.waiters.Awaited,
		EntryBytes: cfg.Limits.EntryBytes,
		SlowAfter:  cfg.Limits.SlowScript,
		MaxSlow:    cfg.Limits.SlowScripts,
	})
}

// wireLeadership also states what the components do when this replica begins or ceases to serve as leader.
func (g *Group) wireLeadership() {
	cfg := &g.cfg
	g.terms = &leadership.Terms{
		Replica:        cfg.Replica,
		Raft:           g.raft,
		Peers:          cfg.Peers,
		State:          &g.state,
		Lead:           &g.lead,
		Tasks:          &g.tasks,
		Log:            g.log,
		Clocks:         cfg.Clocks,
		PollTimeout:    cfg.Timing.pollTimeout(),
		CanRaiseTokens: cfg.Features.CanRaiseTokens,
		NoteSpace:      g.admission.NoteSpace,
	}
	g.elections = &leadership.Elections{
		Node:          cfg.Node,
		Replica:       cfg.Replica,
		Raft:          g.raft,
		Stream:        cfg.Stream,
		Lead:          &g.lead,
		Tasks:         &g.tasks,
		Log:           g.log,
		HomeTimeout:   cfg.Timing.HomeElection,
		FailoverOrder: cfg.FailoverOrder,
	}
	g.elections.SetTimeout(cfg.Timing.Election)
	g.lead.Notify = cfg.OnLeaderChange
	g.lead.Prepare = g.sessions.Begin
	g.lead.Begun = func(lead *leadership.Period) {
		g.tasks.Go(func() { g.everywhere.Announce(g.tasks.Ctx, lead) })
		if cfg.Feed != nil {
			cfg.Feed.BecameLeader()
		}
		g.queue.Wake() // the proposer must check for expired keys
		g.sessions.Wake()
	}
	g.lead.Ended = func(lead *leadership.Period) {
		g.sessions.End(lead)
		g.proposer.Fail(groupapi.ErrNotLeader)
		g.waiters.FailAll()
		g.queue.Wake() // if raft still considers this replica the leader, the proposer begins another period
	}
}

// wireState creates the state machine, whose callbacks run under the state's lock, and what applies entries to it.
func (g *Group) wireState() {
	g.applier = &applier{
		cfg:        &g.cfg,
		log:        g.log,
		stopped:    g.tasks.Ctx,
		raft:       g.raft,
		state:      &g.state,
		lead:       &g.lead,
		locks:      g.locks,
		waiters:    g.waiters,
		renewLease: g.everywhere.Renew,
		abort:      g.abort,
	}
	g.snapshots = &snapshotter{cfg: &g.cfg, log: g.log, tasks: &g.tasks, raft: g.raft, stats: &g.applier.stats}
	m := &g.cfg.Machine
	m.Changed = g.applier.changed
	m.Replaced = g.applier.feed.replaced
	m.Now = g.lead.Now
	m.Swapped = g.applier.swapped
	m.Queue = g.waiters.InQueue
	m.Contended = g.waiters.Contended
	m.SessionChanged = func(s fsm.Session, ended bool) {
		g.sessions.Changed(s, ended)
		if ended {
			g.waiters.SessionEnded(s.ID)
		}
	}
	m.Hottest = func(n int) []resp.Value {
		return g.locks.Hottest(n, func(k applied.Key) int { return len(g.waiters.InQueue(k.DB, k.Name)) })
	}
	g.state.Replace(fsm.New(*m)) // an empty machine that nothing uses yet
}
