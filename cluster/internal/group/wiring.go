package group

import (
	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/reads"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/group/sessions"
	"phonond/cluster/internal/group/waiters"
)

// wire creates the components from the bottom up, so that each is given only those that already exist. They reach back
// to the group for two things: a change of leadership ([leaderObserver]), and a fatal error.
func (g *Group) wire() {
	g.lead = leadership.NewTracker(leaderObserver{g})
	g.locks = lockstats.New()
	g.wireLog()
	g.wireReads()
	g.wireRequests()
	g.wireLeadership()
	g.wireState()
	g.wireWatchdog()
}

// wireLog creates the Raft instance, and the queue of admitted requests in front of it.
func (g *Group) wireLog() {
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
		Fenced:        cfg.Fenced,
		Abstains:      cfg.AwaitsRegion,
		Uptime:        cfg.Clocks.Uptime,
		PriorGrant:    cfg.Timing.PriorLeaseGrant,
		Pipeline:      cfg.Limits.Pipeline,
		Fatal:         g.fatal,
		Log:           g.log,
		WriteTime:     cfg.Timers.LogWrite,
	})

	wakeProposer := make(chan struct{}, 1)
	g.reportsWanted = make(chan struct{}, 1)
	g.budget = &admission.Budget{Limit: cfg.Limits.QueueBytes}
	g.admission = admission.NewController(admission.Config{
		Replica:       cfg.Replica,
		State:         &g.state,
		Lead:          g.lead,
		Log:           g.log,
		Raft:          g.raft,
		Space:         cfg.Space,
		MemoryFull:    cfg.MemoryFull,
		Capacity:      cfg.Capacity,
		ReportsWanted: g.reportsWanted,
		LevelChanged:  wakeProposer, // keys may have expired while the disks were full
	})
	g.queue = proposer.NewQueue(proposer.QueueConfig{
		State:         &g.state,
		Lead:          g.lead,
		Admission:     g.admission,
		Wake:          wakeProposer,
		EntryBytes:    cfg.Limits.EntryBytes,
		EntryRequests: cfg.Limits.EntryRequests,
	})
}

// wireReads creates the components that serve reads without a log entry.
func (g *Group) wireReads() {
	cfg := &g.cfg
	g.local = &localReader{state: &g.state, locks: g.locks, stopped: g.tasks.Ctx}
	g.lease = reads.NewLease(reads.LeaseConfig{
		Raft:   g.raft,
		Peers:  cfg.Peers,
		Lead:   g.lead,
		Grant:  cfg.Timing.LeaseGrant,
		Uptime: cfg.Clocks.Uptime,
	})
	g.reader = reads.NewReader(reads.Config{
		Raft:         g.raft,
		Peers:        cfg.Peers,
		State:        &g.state,
		Lead:         g.lead,
		Admission:    g.admission,
		Lease:        g.lease,
		Queue:        g.queue,
		Local:        g.local,
		RoundTimeout: cfg.Timing.pollTimeout(),
	})
	g.everywhere = reads.NewEverywhere(reads.EverywhereConfig{
		Replica: cfg.Replica,
		Raft:    g.raft,
		Peers:   cfg.Peers,
		State:   &g.state,
		Lead:    g.lead,
		Reader:  g.reader,
		Uptime:  cfg.Clocks.Uptime,
	})
}

// wireRequests creates the components that hold a leader's requests and sessions.
func (g *Group) wireRequests() {
	cfg := &g.cfg
	g.sessions = sessions.NewExpirer(sessions.Config{
		State:       &g.state,
		Lead:        g.lead,
		Tasks:       &g.tasks,
		Table:       cfg.Machine.Table,
		Queue:       g.queue,
		DrainGrants: cfg.Limits.DrainGrants,
	})
	g.waiters = waiters.NewService(waiters.Config{
		State:       &g.state,
		Lead:        g.lead,
		Admission:   g.admission,
		Queue:       g.queue,
		Reader:      g.reader,
		Stats:       g.locks,
		PerKey:      cfg.Limits.EntryWaiters,
		InlineReply: cfg.Limits.InlineReply,
	})
	g.scripts = scripts.NewRunner(scripts.Config{
		Host:       cfg.Scripts,
		Table:      cfg.Machine.Table,
		State:      &g.state,
		Lead:       g.lead,
		Admission:  g.admission,
		Budget:     g.budget,
		Queue:      g.queue,
		Reader:     g.reader,
		Tasks:      &g.tasks,
		Waiters:    g.waiters,
		EntryBytes: cfg.Limits.EntryBytes,
		SlowAfter:  cfg.Limits.SlowScript,
		MaxSlow:    cfg.Limits.SlowScripts,
	})
}

// wireLeadership creates the components that win the leadership, propose entries under it, and transfer it.
func (g *Group) wireLeadership() {
	cfg := &g.cfg
	g.terms = leadership.NewTerms(leadership.TermsConfig{
		Replica:      cfg.Replica,
		Raft:         g.raft,
		Peers:        cfg.Peers,
		State:        &g.state,
		Lead:         g.lead,
		Tasks:        &g.tasks,
		Log:          g.log,
		Clocks:       cfg.Clocks,
		PollTimeout:  cfg.Timing.pollTimeout(),
		FeatureLevel: cfg.FeatureLevel,
		Reports:      g.admission,
		Barred:       func() bool { return g.Fenced() || cfg.AwaitsRegion() },
	})
	g.elections = leadership.NewElections(leadership.ElectionsConfig{
		Node:          cfg.Node,
		Replica:       cfg.Replica,
		Raft:          g.raft,
		Stream:        cfg.Stream,
		Lead:          g.lead,
		Tasks:         &g.tasks,
		Log:           g.log,
		Timeout:       cfg.Timing.Election,
		HomeTimeout:   cfg.Timing.HomeElection,
		FailoverOrder: cfg.FailoverOrder,
	})
	g.proposer = proposer.New(proposer.Config{
		Queue:        g.queue,
		Scripts:      g.scripts,
		Waiters:      g.waiters,
		Raft:         g.raft,
		State:        &g.state,
		Lead:         g.lead,
		Terms:        g.terms,
		Admission:    g.admission,
		Tasks:        &g.tasks,
		Log:          g.log,
		Clocks:       cfg.Clocks,
		FeatureLevel: cfg.featureLevel,
		WatchBudget:  cfg.WatchBudget,
		CommitTime:   cfg.Timers.Commit,
		ManyWaiters:  cfg.Limits.EntryWaiters,
	})
	g.members = &membership{
		cfg:     cfg,
		raft:    g.raft,
		lead:    g.lead,
		lease:   g.lease,
		queue:   g.queue,
		stopped: g.tasks.Ctx,
		slot:    make(chan struct{}, 1),
	}
}

// wireState creates the state machine, and what applies entries to it and takes its snapshots.
func (g *Group) wireState() {
	g.applier = &applier{
		cfg:        &g.cfg,
		log:        g.log,
		stopped:    g.tasks.Ctx,
		raft:       g.raft,
		state:      &g.state,
		lead:       g.lead,
		locks:      g.locks,
		waiters:    g.waiters,
		sessions:   g.sessions,
		everywhere: g.everywhere,
		abort:      g.abort,
	}
	g.snapshots = &snapshotter{cfg: &g.cfg, log: g.log, tasks: &g.tasks, raft: g.raft, stats: &g.applier.stats}
	g.state.Replace(g.applier.newMachine()) // needs no lock, because nothing uses the state yet
}
