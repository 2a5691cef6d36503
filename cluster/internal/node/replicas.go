package node

import (
	"crypto/tls"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/replicamanager"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route"
)

// localReplicas implements [group.Local]. It hides the replicas until the node is running, so that no part sees a
// half-opened set, or a replica left over from before its group was recovered.
type localReplicas struct {
	router  *late.Value[*route.Router]
	manager *late.Value[*replicamanager.Manager]
}

func (l *localReplicas) Running() bool { return l.router.Get() != nil }

func (l *localReplicas) All() map[string]*group.Group {
	if !l.Running() {
		return nil
	}
	return l.manager.Get().Groups()
}

// watchBytes returns the memory that watched keys take in all replicas.
func (l *localReplicas) watchBytes() (n int64) {
	for _, g := range l.All() {
		n += g.WatchBytes()
	}
	return n
}

// Replica implements [rpc.Replicas].
func (l *localReplicas) Replica(name string) (rpc.Replica, bool) {
	g, ok := l.All()[name]
	return g, ok
}

// CheckComplete returns an error while an assigned replica has not joined its group.
func (l *localReplicas) CheckComplete() error { return l.manager.Get().CheckComplete() }

// MirrorStatus returns the progress of the mirror to Redis, if one is running.
func (l *localReplicas) MirrorStatus() []mirrortoredis.Status {
	manager := l.manager.Get()
	if !l.Running() || manager.Mirror == nil {
		return nil
	}
	return manager.Mirror.Status()
}

// leads reports whether this node is the leader of a group and is serving its requests.
func (l *localReplicas) leads(name string) bool {
	g := l.All()[name]
	return g != nil && g.IsLeader()
}

func (n *Node) newReplicaManager(mirror *mirrortoredis.Target) *replicamanager.Manager {
	return replicamanager.NewManager(replicamanager.Config{
		Settings:     n.cfg.Config,
		Log:          n.log,
		Fatal:        n.cfg.Fatal,
		Uptime:       n.cfg.Uptime,
		Tasks:        &n.tasks,
		State:        n.state,
		Survey:       n.survey,
		Membership:   n.membership,
		Probes:       n.probes,
		Opener:       n.newGroupOpener(),
		MirrorTarget: mirror,
		OpenStorage:  n.cfg.Hooks.Storage,
	}, n.dir.identity)
}

// mirrorTarget returns the Redis that m describes, or nil if m is nil.
func mirrorTarget(region string, m *config.Mirror, tls *tls.Config) *mirrortoredis.Target {
	if m == nil {
		return nil
	}
	return &mirrortoredis.Target{
		Region:    region,
		Addresses: m.Addresses,
		Username:  m.Username,
		Password:  string(m.Password),
		TLS:       tls,
		Databases: m.Databases,
		Include:   m.Include,
		Exclude:   m.Exclude,
		Prefix:    m.Prefix,
		RateLimit: m.RateLimit,

		PublicPlaintext: m.TLS.Declined(),
	}
}
