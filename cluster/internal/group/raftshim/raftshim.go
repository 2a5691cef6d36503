// Package raftshim adapts hashicorp/raft for package group and its components. It wraps the library's
// stores and transport to work around upstream bugs, to stop the node on disk failures, and to bound
// memory use and message sizes. It never interprets the commands in the log.
//
// Raft reaches the disk through these layers, outermost first:
//
//	retentionLog  keeps compacted entries that a reachable follower still needs
//	stubLog       hands raft large commands without their data
//	logCache      serves the newest entries from memory
//	asyncLog      writes the leader's entries concurrently with their replication
//	guardedStore  detects failed and hung writes, and stores votes atomically
//
// Outgoing RPCs pass through [transport] and [pipeline], incoming ones through [inbox]. Both use [network].
package raftshim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
)

// Config configures a [Raft]. Fields are required unless their comment says otherwise.
type Config struct {
	Storage *storage.Storage // the replica's log, votes and snapshots; closed by [Raft.Close]
	Stream  raft.StreamLayer
	Servers []raft.Server // initial members, used to bootstrap empty storage; empty for a replica that joins later

	RPCTimeout time.Duration  // timeout of one Raft RPC; extended for large messages
	DiskStall  time.Duration  // a disk operation that takes longer is fatal
	Pipeline   PipelineLimits // optional

	Space func() status.Space // free space on the local disk; called before every write

	// Essential reports whether a command must be written even if the disk is full.
	Essential func(data []byte) bool

	// CheckPosition, if not nil, can veto [Raft.Start] before anything is written.
	CheckPosition func(Position) error

	// Fenced starts the replica as [Raft.Fence] leaves it.
	Fenced bool
	// Abstains, if not nil, reports whether the replica must neither vote nor campaign at present.
	Abstains func() bool

	// Uptime is the clock that times the replica's promises not to vote (lease grants). PriorGrant is the
	// longest such promise that it may have made before it was restarted.
	Uptime     func() time.Duration
	PriorGrant time.Duration

	Fatal     func(error)       // called at most once, when the disk fails or hangs
	WriteTime groupapi.Observer // records how long each log write takes; may be nil
	Log       *slog.Logger
}

// SpaceReports knows the free disk space that the other voters last reported.
type SpaceReports interface {
	VoterSpace(replica string) status.Space
}

// Raft is a [raft.Raft] that runs on this package's stores and transport.
type Raft struct {
	*raft.Raft // the library's instance; nil until Start

	cfg          Config
	trans        transport
	header       raft.RPCHeader
	inbox        *inbox
	store        *guardedStore
	asyncLog     *asyncLog
	retentionLog *retentionLog // the outermost log store
	grants       leaseGrants
	activity     activity
	hangups      chan struct{}
	reloading    sync.Mutex // serializes [Raft.Reload]
}

// New wraps the storage. Construction is separate from [Raft.Start] because the library calls the
// state machine, which needs the Raft, before its own constructor returns.
func New(cfg Config) *Raft {
	r := &Raft{cfg: cfg, hangups: make(chan struct{}, 1)}
	r.grants = leaseGrants{uptime: cfg.Uptime, abstains: cfg.Abstains}
	r.activity.probes = make(chan struct{}, 1)
	if cfg.PriorGrant > 0 {
		r.grants.until = cfg.Uptime() + cfg.PriorGrant
	}
	r.store = newGuardedStore(cfg.Storage, cfg.DiskStall, cfg.Space, cfg.Fatal)
	r.store.essential = cfg.Essential
	r.store.writeTime = cfg.WriteTime
	r.asyncLog = &asyncLog{StableStore: r.store, disk: r.store, writer: tasks.NewStandby()}
	r.retentionLog = newRetentionLog(r.asyncLog, cfg.Space)
	return r
}

// Start bootstraps the storage if needed and starts the library. Cancelling ctx announces a shutdown:
// retries stop waiting, and connection errors are logged at debug level. The library panics on some
// kinds of corrupt storage; Start returns such a panic as an error.
func (r *Raft) Start(
	ctx context.Context, conf *raft.Config, fsm raft.ConfigurationStore, reports SpaceReports,
) (err error) {
	path := r.cfg.Storage.Path
	logs := r.retentionLog.stubLog
	if r.cfg.Fenced {
		r.cfg.Stream.Close() // before anything is accepted
	}
	network := newNetwork(r.cfg.Stream, r.cfg.RPCTimeout, r.hangups)
	if r.cfg.Fenced {
		network.Close()
	}
	r.inbox = newInbox(network.rpcs, r.store, logs, &r.grants)
	r.inbox.activity, r.inbox.withdrawn = &r.activity, &network.withdrawn
	r.trans = transport{
		network:       network,
		inbox:         r.inbox,
		store:         r.asyncLog,
		log:           r.retentionLog,
		idle:          newIdleFollowers(conf),
		spare:         &spare{commitIndex: func() uint64 { return r.asyncLog.raft.Load().CommitIndex() }},
		space:         reports.VoterSpace,
		members:       r.members,
		grants:        &r.grants,
		failingWrites: new(sync.Map),
		stopped:       ctx.Done(),
		limits:        r.cfg.Pipeline,
	}
	defer func() {
		if p := recover(); p != nil {
			err = storage.Damaged(path, fmt.Errorf("%v", p))
		}
		if err != nil {
			r.trans.Close()
		}
	}()

	conf.Logger = storage.NewLogger(ctx, r.cfg.Log)
	conf.MaxAppendEntries = r.cfg.Pipeline.entries()
	r.header = raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(conf.LocalID),
		Addr:            []byte(conf.LocalID),
	}

	if err := r.startLibrary(conf, observedFSM{fsm: fsm, activity: &r.activity}); err != nil {
		if unread := r.store.unreadable; unread != nil {
			return storage.Damaged(path, fmt.Errorf("%w: %w", err, unread))
		}
		return fmt.Errorf("%s: %w", path, err)
	}
	if err := r.finishInstall(logs); err != nil {
		return errors.Join(fmt.Errorf("%s: %w", path, err), r.Shutdown().Error())
	}

	r.store.raftRunning.Store(true)
	r.asyncLog.raft.Store(r.Raft)
	go r.inbox.run(r.Raft, r.header)
	go r.probe(network.open.Done())
	go r.asyncLog.writer.Run(network.open.Done())
	return nil
}

// startLibrary checks and bootstraps the storage, and sets r.Raft.
func (r *Raft) startLibrary(conf *raft.Config, fsm raft.FSM) (err error) {
	if err := r.checkPosition(); err != nil {
		return err
	}
	if err := r.bootstrap(conf); err != nil {
		return err
	}
	r.Raft, err = raft.NewRaft(conf, fsm, r.retentionLog, r.asyncLog, r.store.snapshots, r.trans)
	return err
}

// members returns the latest configuration, or an empty one until the library has started.
func (r *Raft) members() (c raft.Configuration) {
	if started := r.asyncLog.raft.Load(); started != nil {
		c = started.GetConfiguration().Configuration()
	}
	return c
}

func (r *Raft) checkPosition() error {
	if r.cfg.CheckPosition == nil {
		return nil
	}
	p, err := r.Position()
	if err != nil {
		return err
	}
	return r.cfg.CheckPosition(p)
}

// finishInstall removes the part of the log that contradicts the snapshot that raft has restored.
// This is the last step of the installation of a snapshot, and a crash may have come before it. The
// restored snapshot need not be the newest on the disk. Raft must not have received any message
// yet.
func (r *Raft) finishInstall(logs raft.LogStore) error {
	list, err := r.store.snapshots.List()
	if err != nil {
		return err
	}
	for _, s := range list {
		if s.Index == r.AppliedIndex() {
			r.inbox.restored = entryID{term: s.Term, index: s.Index}
			return dropConflicting(logs, s.Index, s.Term)
		}
	}
	return nil
}

// bootstrap writes the first configuration of the group into empty storage.
func (r *Raft) bootstrap(conf *raft.Config) error {
	s := r.store
	first := raft.Configuration{Servers: r.cfg.Servers}
	has, err := raft.HasExistingState(s, s, s.snapshots)
	if err != nil {
		return err
	}
	if !has && len(first.Servers) == 0 {
		return nil
	}
	if !has {
		return raft.BootstrapCluster(conf, s, s, s.snapshots, r.trans, first)
	}

	if last, err := s.LastIndex(); err != nil || last > 0 || len(first.Servers) == 0 {
		return err
	}
	if list, err := s.snapshots.List(); err != nil || len(list) > 0 {
		return err
	}
	// A crash interrupted BootstrapCluster between its two writes: the term is stored, but the first
	// entry is not. Without this entry the replica would never ask for votes. So write the entry
	// here. It is the same on all replicas.
	return s.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(first)})
}

// Disconnect closes the transport, so that the replica acknowledges no entries and grants no votes.
func (r *Raft) Disconnect() { r.trans.Close() }

// Fence disconnects the replica for good. Afterwards, its disk and its configuration reflect every entry that it has
// acknowledged or sent.
func (r *Raft) Fence() {
	r.Disconnect()
	r.inbox.close()
	r.asyncLog.flush()
}

// Stop shuts the library down and flushes the log. The storage stays readable until [Raft.Close].
func (r *Raft) Stop() error {
	r.Disconnect() // disconnect first, or raft's Shutdown waits for unresponsive peers
	err := r.Shutdown().Error()
	r.inbox.close()
	r.asyncLog.flush()
	return err
}

// Close closes the storage. It must follow Stop or a failed Start.
func (r *Raft) Close() error { return r.store.close() }

// Err returns the first disk failure, or nil. After a failure nothing is written or sent.
func (r *Raft) Err() error { return r.store.failure() }

// AwaitDurable blocks until a committed entry is on the local disk, or a write has failed. The state
// machine must call it before it applies the entry.
func (r *Raft) AwaitDurable(index uint64) { r.asyncLog.awaitCommitted(index) }

// GetLog reads an entry as the library sees it, so a large command is returned as a stub.
func (r *Raft) GetLog(index uint64, l *raft.Log) error { return r.retentionLog.GetLog(index, l) }

// IndexOf returns the index of a proposed command if it is the last entry that raft has appended, else 0. The
// argument must be the very slice that was proposed. The returned channel is closed on the next append.
func (r *Raft) IndexOf(command []byte) (index uint64, appended <-chan struct{}) {
	return r.retentionLog.indexOf(command)
}

// Expand returns l with its data, which it reads from the log if l is a stub.
func (r *Raft) Expand(l *raft.Log) (*raft.Log, error) { return r.retentionLog.expand(l) }

// ArrivalTime returns when an entry reached this replica, or the current time if that is unknown.
func (r *Raft) ArrivalTime(index uint64) time.Time { return r.store.arrivalTime(index) }

// SetMaxRetained limits how many compacted entries are kept for a lagging follower.
func (r *Raft) SetMaxRetained(entries uint64) { r.retentionLog.maxRetained.Store(entries) }

// Progress returns the replication progress of another replica.
func (r *Raft) Progress(id raft.ServerID) Progress { return r.retentionLog.progress(id) }

// WriteLatency returns the recent latency of log writes, or 0 if it is unknown.
func (r *Raft) WriteLatency() time.Duration { return r.store.writes.Recent() }

// DiskWait returns how long committed entries have waited for the local disk, recently and in total.
func (r *Raft) DiskWait() (recent, total time.Duration) {
	return r.asyncLog.waits.Recent(), r.asyncLog.waits.Total()
}

// Preallocate reserves disk space for the file that holds the votes.
func (r *Raft) Preallocate() error {
	return r.store.timed("preallocating the vote file", func() error { return storage.Preallocate(r.store.path) })
}

// GrantLease commits this replica to neither vote nor campaign for d. It returns d, or 0 if a vote is
// being decided. The caller must read the term afterwards and send it with the grant.
func (r *Raft) GrantLease(d time.Duration) time.Duration { return r.grants.grant(d) }

// GrantRemaining returns how long this replica is still bound by its promises not to vote.
func (r *Raft) GrantRemaining() time.Duration { return r.grants.remaining() }

// Hangups returns a channel that is signalled when an incoming connection closes.
func (r *Raft) Hangups() <-chan struct{} { return r.hangups }

// Campaign starts an election immediately, as if the leader had sent TimeoutNow. It returns false if this replica has
// withdrawn, or is not a voter: raft itself would let it campaign, and win.
func (r *Raft) Campaign() bool {
	if r.trans.network.withdrawn.Load() || !slices.Contains(r.Voters(), string(r.header.ID)) {
		return false
	}
	r.inbox.campaign()
	return true
}

// NotifyCommitted tells raft that the leader has reported its entry at index as committed. The library alone
// would learn that with the next entries, or up to 100 ms later.
func (r *Raft) NotifyCommitted(term, index uint64) {
	r.inbox.notifyCommitted(entryID{term: term, index: index})
}

// SendTimeoutNow asks another voter to start an election.
func (r *Raft) SendTimeoutNow(to raft.Server) error {
	req := &raft.TimeoutNowRequest{RPCHeader: r.header}
	return r.trans.TimeoutNow(to.ID, to.Address, req, new(raft.TimeoutNowResponse))
}

// Probe sends an empty AppendEntries that succeeds only if the follower has the leader's last entry,
// which must be of the given term.
func (r *Raft) Probe(to raft.Server, term uint64, resp *raft.AppendEntriesResponse) error {
	req := &raft.AppendEntriesRequest{RPCHeader: r.header, Term: term, PrevLogEntry: r.LastIndex(), PrevLogTerm: term}
	return r.trans.AppendEntries(to.ID, to.Address, req, resp)
}

// Seed initializes empty storage with a snapshot at position end, whose only voter is the named replica.
func (r *Raft) Seed(to *storage.Storage, replica string, end Position, state io.WriterTo) error {
	if err := to.Stable.SetUint64([]byte(keyTerm), max(end.Vote, end.Term)); err != nil {
		return err
	}
	alone := raft.Configuration{Servers: []raft.Server{{
		ID:      raft.ServerID(replica),
		Address: raft.ServerAddress(replica),
	}}}
	sink, err := to.Snapshots.Create(raft.SnapshotVersionMax, end.Index, end.Term, alone, end.Index, r.trans)
	if err != nil {
		return err
	}
	if _, err := state.WriteTo(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
