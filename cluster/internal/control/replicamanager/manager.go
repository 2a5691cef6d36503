// Package replicamanager manages the Raft replicas that one node hosts. It opens them at startup, then opens, replaces
// and deletes them as the cluster metadata changes. Only package node calls it. It never decides where replicas belong
// (package metadata does) and never changes a group's Raft configuration (package rebalance does).
package replicamanager

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/changefeed"
	"phonond/fsm/system"
)

// Config holds the dependencies of a [Manager].
type Config struct {
	Settings   *config.Config
	Log        *slog.Logger
	Fatal      func(error)
	Uptime     func() time.Duration
	Tasks      *tasks.Tasks
	State      *metadata.State
	Survey     *health.Survey
	Membership *membership.Membership
	Probes     *health.Probes // reset when a group's recovery takes a replica out of service
	Opener     Opener
	// MirrorTarget is the Redis that mirrors keys in this region, or nil.
	MirrorTarget *mirrortoredis.Target
	// OpenStorage replaces the on-disk storage in tests. dir is the replica's directory name.
	OpenStorage func(dir string) (*storage.Storage, error)
}

// Opener connects replicas to the rest of the node.
type Opener interface {
	// OpenGroup completes conf with the state machine and the node's services, and opens the group.
	OpenGroup(conf *group.Config, g *membership.Genesis) (*group.Group, error)
}

// Manager owns the replicas of one node and the identity file that lists them.
type Manager struct {
	Config
	// Mirror copies the data groups to the region's Redis. It is set by [Manager.Open], and is nil without a mirror.
	Mirror mirrortoredis.Mirror

	node       string
	region     string
	priorGrant time.Duration // longest leader lease that this node may have granted before its restart
	started    time.Duration // the value of Uptime when the manager was created

	mu         tasks.Mutex         // serializes opening, closing and replacing replicas; guards identity and saveFailed
	identity   membership.Identity // as on disk: see [Manager.changeIdentity]
	saveFailed bool                // the file may hold a change that identity lacks
	set        atomic.Pointer[replicaSet]
	retired    chan struct{} // wakes [Manager.Run], because a recovered group may be waiting for this node
}

// replicaSet holds the open replicas by group name. It is immutable, so readers need no lock: see [Manager.update].
type replicaSet struct {
	active map[string]*group.Group
	// retired holds replicas superseded by a group's recovery. Only [Manager.Run] may use them, to close them.
	retired map[string]*group.Group
}

// NewManager returns a manager without open replicas for the data directory that id was loaded from.
func NewManager(cfg Config, id membership.Identity) *Manager {
	m := &Manager{
		Config:     cfg,
		node:       id.Node,
		region:     id.Region,
		identity:   id,
		priorGrant: time.Duration(id.LeaseGrant) * time.Millisecond,
		started:    cfg.Uptime(),
		retired:    make(chan struct{}, 1),
	}
	m.set.Store(&replicaSet{active: map[string]*group.Group{}, retired: map[string]*group.Group{}})
	return m
}

// Groups returns the active replicas by group name. The caller must not modify the map.
func (m *Manager) Groups() map[string]*group.Group { return m.set.Load().active }

// update replaces the replica set with a modified copy. change may be called more than once.
func (m *Manager) update(change func(next *replicaSet)) {
	for {
		old := m.set.Load()
		next := &replicaSet{active: maps.Clone(old.active), retired: maps.Clone(old.retired)}
		change(next)
		if m.set.CompareAndSwap(old, next) {
			return
		}
	}
}

// Open opens the mirror, if there is one, and then the node's replicas: those it joined the cluster with and those
// it was assigned later. After an error, [Manager.Close] closes whatever was opened.
func (m *Manager) Open(g *membership.Genesis, table *atomic.Pointer[route.Table]) (err error) {
	if target := m.MirrorTarget; target != nil {
		m.Mirror, err = mirrortoredis.New(mirrortoredis.Config{
			Cluster: m.State.Load().ID,
			Node:    m.node,
			Target:  *target,
			Layout:  mirrorLayout{state: m.State, table: table},
			Log:     m.Log,
		})
		if err != nil {
			return err
		}
	}

	if err := m.chooseLogStores(); err != nil {
		return err
	}
	m.Membership.ExchangeAllPositions(g)
	dirs := slices.Clone(m.identity.Groups)
	for _, spec := range g.State.Groups {
		dir := placement.ReplicaDir(spec.Name, placement.ReplicaName(m.node, g.Numbers[spec.Name]))
		known := slices.Contains(dirs, dir) || slices.Contains(m.identity.Dropped, dir)
		if slices.Contains(spec.Replicas(), m.node) && !known {
			dirs = append(dirs, dir)
		}
	}

	for _, dir := range dirs {
		name, number, err := placement.ParseReplicaDir(dir)
		state := m.State.Load()
		current := state.Group(name)
		initial := g.State.Group(name)
		switch replica := placement.ReplicaName(m.node, number); {
		case err != nil || initial == nil && number == 0:
			return fmt.Errorf("%s lists group %q, which does not exist in this cluster: %s",
				membership.IdentityFile, dir, storage.DamageAdvice)
		case current == nil:
			continue // Run opens it once this node's metadata includes the group
		case metadata.ReplicaOutdated(state, name, replica) && current.RecoveredFrom != replica:
			// The group was recovered while this node was down.
			if err := m.changeIdentity(func(id *membership.Identity) { id.Drop(dir) }); err != nil {
				return err
			}
			continue
		}
		spec := *current
		if number == 0 {
			// A founding replica starts with the group's bootstrap configuration.
			spec.Voters = initial.Voters
			spec.Learners = initial.Learners
		}
		if err := m.open(g, spec, number); err != nil {
			return err
		}
	}
	return nil
}

// open opens this node's replica of a group and makes it active. Number 0 marks a replica that the cluster was
// bootstrapped with.
func (m *Manager) open(g *membership.Genesis, spec system.Group, number uint64) error {
	name := placement.ReplicaName(m.node, number)
	dir := placement.ReplicaDir(spec.Name, name)
	store, err := m.claimStorage(dir)
	if err != nil {
		return err
	}
	stream := newStream(m.Membership.Mux.Get(), m.Membership.ExchangePositions, m.node, spec.Name, name)
	conf := group.Config{
		Name:          spec.Name,
		Node:          m.node,
		Replica:       name,
		OpenContext:   m.Tasks.Ctx,
		Storage:       store,
		Stream:        stream,
		Servers:       bootstrapServers(spec, name),
		CheckPosition: func(found group.Position) error { return m.Membership.Positions.Admit(dir, found) },
		Timing:        m.Timing(spec.Home),
		Fenced:        slices.Contains(m.identity.Fenced, dir),
		AwaitsRegion:  m.Membership.AwaitsRegion,
		Fatal:         m.Fatal,
		Log:           m.Log,
	}
	conf.Timing.LeaseGrant = m.leaseGrant()
	conf.Timing.PriorLeaseGrant = m.priorGrant
	conf.Clocks.Uptime = m.Uptime
	if m.Mirror != nil && spec.Name != placement.System {
		conf.Machine.Changes = changefeed.New(m.Mirror.Wanted, maxMirrorBacklog)
	}
	opened, err := m.Opener.OpenGroup(&conf, g)
	if err != nil {
		stream.Close()
		return err
	}
	if changes := conf.Machine.Changes; changes != nil {
		m.Mirror.Add(mirrorSource{Group: opened, manager: m, opened: time.Now()}, changes)
	}
	m.update(func(next *replicaSet) { next.active[spec.Name] = opened })
	return nil
}

// bootstrapServers returns the initial Raft configuration for an empty replica. It is nil for a replica that was not a
// founding member of its group: the leader adds that replica.
func bootstrapServers(spec system.Group, replica string) (servers []raft.Server) {
	add := func(suffrage raft.ServerSuffrage, names []string) {
		for _, name := range names {
			servers = append(servers, raft.Server{
				Suffrage: suffrage,
				ID:       raft.ServerID(name),
				Address:  raft.ServerAddress(name),
			})
		}
	}
	switch {
	case placement.ReplicaNumber(replica) == 0:
		add(raft.Voter, spec.Voters)
		add(raft.Nonvoter, spec.Learners)
	case slices.Contains(spec.InitialVoters, replica):
		add(raft.Voter, spec.InitialVoters)
	}
	return servers
}

// Timing returns the Raft timeouts for a local replica of a group with the given home region.
func (m *Manager) Timing(home string) group.Timing {
	return group.DefaultTiming().ForVoter(m.Settings.Raft.ElectionTimeout, m.region == home)
}

// leaseGrant returns how long the local replicas refuse to vote after granting a leader lease. It is shorter than
// every election timeout.
func (m *Manager) leaseGrant() time.Duration {
	if m.Settings.Reads != config.ReadsLease {
		return 0
	}
	return m.Timing(m.region).Lease
}

// RecordStart saves the identity file with this run's start count, address and lease duration. Replicas may grant
// leader leases only afterwards. An earlier run's longer lease stays on record, as it may outlast another restart.
func (m *Manager) RecordStart(incarnation uint64) error {
	return m.changeIdentity(func(id *membership.Identity) {
		id.Incarnation, id.ClusterAddr = incarnation, m.Settings.ClusterAddr()
		id.LeaseGrant = max(m.leaseGrant(), m.priorGrant).Milliseconds()
	})
}

// changeIdentity saves a change, and adopts it only then. If the node acted on an unsaved one, it could delete a replica
// that its next start requires, or vote with one whose loss it would not notice.
func (m *Manager) changeIdentity(change func(*membership.Identity)) error {
	next := m.identity
	next.Groups = slices.Clone(next.Groups)
	next.Dropped = slices.Clone(next.Dropped)
	next.Fenced = slices.Clone(next.Fenced)
	change(&next)
	err := next.Save(m.Settings.DataDir)
	m.saveFailed = err != nil
	if err == nil {
		m.identity = next
	}
	return err
}

// undoFailedSave rewrites the identity file after a failed save, which may have replaced it all the same.
func (m *Manager) undoFailedSave() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.saveFailed {
		m.saveFailed = m.identity.Save(m.Settings.DataDir) != nil
	}
}

// Close closes the mirror and all replicas. If the leader leases granted before this process started have
// expired, Close removes their record from the identity file.
func (m *Manager) Close() {
	if m.Mirror != nil {
		m.Mirror.Close()
	}
	set := m.set.Load()
	for _, g := range slices.Concat(slices.Collect(maps.Values(set.active)), slices.Collect(maps.Values(set.retired))) {
		m.close(g)
	}
	if m.priorGrant <= m.leaseGrant() || m.Uptime() < m.started+m.priorGrant {
		return
	}
	if err := m.changeIdentity(func(id *membership.Identity) { id.LeaseGrant = m.leaseGrant().Milliseconds() }); err != nil {
		m.Log.Warn("failed to save the node identity; the node will briefly refuse to vote after its next start",
			"error", err)
	}
}

func (m *Manager) close(g *group.Group) {
	if err := g.Close(); err != nil {
		m.Log.Error("failed to close replica storage", "group", g.Name(), "error", err)
	}
}
