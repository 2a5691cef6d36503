package node

import (
	"log/slog"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/commands/pubsub"
	"phonond/cluster/internal/commands/scripting"
	"phonond/cluster/internal/commands/settings"
	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/control/replicamanager"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/route/followerread"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// metadataPollInterval is how often a node checks for new metadata. Until it has registered, it checks ten
// times as often.
const metadataPollInterval = time.Second

// metadataFollower implements [metadata.Follower]: it applies new cluster metadata to the parts of the node.
type metadataFollower struct {
	cfg        *Config
	log        *slog.Logger
	started    time.Time
	tasks      *tasks.Tasks
	state      *metadata.State
	table      *atomic.Pointer[route.Table]
	router     *late.Value[*route.Router]
	server     *late.Value[*redisproto.Server]
	groups     *localReplicas
	replicas   *replicamanager.Manager
	membership *membership.Membership
	ports      *peerPorts
	peers      *rpc.Peers
	clocks     *clocksync.Clocks
	shared     *settings.Shared
	scripts    scripting.Scripts
	localReads *followerread.Reads
	broker     *pubsub.Broker
	gate       *backup.Gate
	lineage    *lineageCalls
	backup     *backup.Commands

	mu      tasks.Mutex   // serializes the application of new metadata
	unsaved *system.State // the latest metadata, if saving it has failed
}

func (n *Node) newMetadataFollower() *metadataFollower {
	return &metadataFollower{
		cfg:        &n.cfg,
		log:        n.log,
		started:    n.started,
		tasks:      &n.tasks,
		state:      n.state,
		table:      &n.table,
		router:     &n.late.router,
		server:     &n.late.server,
		groups:     n.groups,
		replicas:   n.replicas,
		membership: n.membership,
		ports:      n.ports,
		peers:      n.peers,
		clocks:     n.clocks,
		shared:     &n.shared,
		scripts:    n.scripts,
		localReads: n.localReads,
		broker:     n.broker,
		gate:       n.restoreGate,
		lineage:    n.backend.lineage,
		backup:     n.commands.backup,
	}
}

// startRouting publishes the router, and thereby makes the node run. It first retires the replicas left over from
// before their group was recovered. From then on Follow does that, and the lock leaves no gap between the two.
func (f *metadataFollower) startRouting(router *route.Router) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.replicas.RetireOutdated(f.state.Load())
	f.router.Set(router)
}

// run registers this node's addresses with the system group, and applies metadata changes until the
// node stops.
func (f *metadataFollower) run() {
	registered := false
	var seen uint64
	var seenIn string // a recovery replaces the replica, and may reuse log indexes
	for f.tasks.Pause(metadataPollInterval, !registered) {
		f.retrySave()
		if local := f.state.Local(); local != nil {
			if index, _ := local.Digest(); index != seen || local.Replica() != seenIn {
				seen, seenIn = index, local.Replica()
				f.state.FollowLocal()
			}
		} else {
			// The system group was recovered while this node was down, so ask its leader.
			_, _ = f.state.Refresh(f.tasks.Ctx)
		}
		if !registered {
			registered = f.membership.Register() && f.confirmUsers()
		}
	}
}

// Follow applies a reply to SYS.STATE, unless this node already has newer metadata.
func (f *metadataFollower) Follow(text resp.Value) {
	if text.Kind != resp.Bulk {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()

	s, err := system.Decode(text.Str)
	if old := f.state.Load(); err == nil && s.Newer(old) {
		// Retire the replicas that a recovery has replaced before applying s. Otherwise a request that is routed by the
		// new metadata could still reach one of them.
		if f.groups.Running() {
			f.replicas.RetireOutdated(s)
		}
		err = f.apply(s)
		if s.Epoch != old.Epoch || s.RecoveryGen() != old.RecoveryGen() {
			f.save(s)
		}
	}
	if err != nil {
		f.cfg.Fatal(err) // with stale metadata, this node would route commands to the wrong groups
	}
	if err == nil && membership.IdentityRevoked(s, f.membership.Self()) {
		f.cfg.Fatal(membership.ErrLeft)
	}
}

// save saves the metadata, whose users and routes the next start relies on until it reaches the system group. The caller
// holds f.mu.
func (f *metadataFollower) save(s *system.State) {
	f.unsaved = nil
	if err := f.membership.SaveState(s); err != nil {
		f.log.Warn("failed to save the cluster metadata; will retry", "error", err)
		f.unsaved = s
	}
}

func (f *metadataFollower) retrySave() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unsaved != nil && f.membership.SaveState(f.unsaved) == nil {
		f.unsaved = nil
	}
}

// Busy delays this node's confirmation of a metadata change while requests that the change forbids are running:
// PHONON.RESTORE LOAD of a stopped restore, a call with the identity that a restore changes, or any client request once
// a restore has shut clients out. They could otherwise race with the restore's next step, such as a FLUSHALL.
func (f *metadataFollower) Busy(s *system.State) bool {
	if f.backup.HasStaleLoads(s) || f.lineage.busy(s) {
		return true
	}
	clientsShutOut := s.Settings[metadata.RestoreSetting] != ""
	return clientsShutOut && !f.gate.Drained()
}

// outdatesLocalReads reports whether next starts or ends a restore or a key migration. READONLY reads must then wait
// for newer local replica state.
func outdatesLocalReads(old, next *system.State) bool {
	if old == nil {
		return false
	}
	restoreChanged := metadata.Restoring(next.Settings) != metadata.Restoring(old.Settings)
	migrationChanged := next.LastMigration != old.LastMigration || (next.Migration == nil) != (old.Migration == nil)
	return restoreChanged || migrationChanged
}

// apply applies cluster metadata: key placement, node addresses, users, functions and shared settings.
func (f *metadataFollower) apply(s *system.State) error {
	recovered := metadata.HasNewRecovery(f.state.Load(), s)
	nextTable := migration.RoutingTable
	if recovered {
		nextTable = migration.RoutingTableAfterRecovery
	}
	table, err := nextTable(s, f.table.Load())
	if err != nil {
		return err
	}

	for _, node := range s.Nodes {
		f.membership.Learn(node)
	}
	f.ports.setMembers(s.Nodes)
	events := f.shared.EventClasses()
	f.shared.Apply(f.tasks.Ctx, s.Settings, f.log)
	if f.shared.EventClasses() != events {
		f.broker.EventsChanged()
	}
	f.server.Get().SetNode(membership.ClientIDPrefix(s.Nodes, f.peers.Self), f.started)
	f.server.Get().SetUsers(s.Users)
	f.scripts.Follow(s.Libraries)
	if outdatesLocalReads(f.state.Load(), s) {
		f.localReads.Invalidate()
	}
	f.gate.Set(s.Settings[metadata.RestoreSetting] != "")
	f.membership.Positions.Forget(s.Revoked)
	f.clocks.SetNodes(s.NodeIDs())
	f.broker.SetNodes(s.NodeIDs())

	// Announce the recovery before s takes effect here. A peer then learns of it before it handles any request or reply
	// that relies on it.
	if recovered {
		f.peers.AnnounceRecovery([]byte(s.Encode()))
	}
	f.state.Store(s)
	f.table.Store(table)
	if recovered {
		f.localReads.Invalidate()
		f.broker.Recovered()
	}
	for name, g := range f.groups.All() {
		if spec := s.Group(name); spec != nil {
			g.SetElectionTimeout(f.replicas.Timing(spec.Home).Election)
		}
	}
	return nil
}

// confirmUsers fetches the current ACL users, and reports whether it succeeded. Until then the node has only
// the users saved by its previous run.
func (f *metadataFollower) confirmUsers() bool {
	if _, err := f.state.Refresh(f.tasks.Ctx); err != nil {
		return false
	}
	f.server.Get().ConfirmUsers()
	return true
}
