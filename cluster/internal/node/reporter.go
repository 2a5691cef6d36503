package node

import (
	"cmp"
	"slices"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/rebalance"
	"phonond/cluster/internal/late"
	"phonond/cluster/status"
	"phonond/redisproto"
)

// reporter implements [health.Reporter]: it describes this node to surveys.
type reporter struct {
	cfg         *Config
	started     time.Time
	state       *metadata.State
	groups      *localReplicas
	links       peerLinks
	memory      *health.Memory
	slowDisk    *rebalance.SlowDisk
	credentials *credentials
	server      *late.Value[*redisproto.Server]
	probes      *late.Value[*health.Probes]
}

func (n *Node) newReporter() *reporter {
	return &reporter{
		cfg:         &n.cfg,
		started:     n.started,
		state:       n.state,
		groups:      n.groups,
		links:       n.links,
		memory:      n.memory,
		slowDisk:    &n.slowDisk,
		credentials: n.credentials,
		server:      &n.late.server,
		probes:      &n.late.probes,
	}
}

// Statuses returns the status of each local replica, sorted by group name.
func (r *reporter) Statuses() []status.Status {
	var all []status.Status
	full := r.memory.Full()
	used := r.memory.Used().Live
	for _, g := range r.groups.All() {
		s := g.Status()
		s.SlowDisk = r.slowDisk.Recently()
		s.MemoryUsed = used
		s.MemoryLimit = r.memory.Limit.Load()
		s.MemoryFull = full
		if err := health.RejectsClients(r.server.Get()); err != nil {
			s.ClientRefusal = err.Error()
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b status.Status) int { return cmp.Compare(a.Group, b.Group) })
	return all
}

// Report returns what concerns the node as a whole.
func (r *reporter) Report() health.NodeReport {
	return health.NodeReport{
		Uptime:    time.Since(r.started),
		Links:     r.links.FailedLinks(),
		Relays:    r.cfg.Config.Cluster.Relay,
		Unready:   r.probes.Get().Unready(),
		Passwords: health.PasswordDigests(r.state.Load().ID, r.credentials.Load().resp.Passwords()),
		Mirror:    r.cfg.Config.Mirror.Has(r.cfg.Config.Region),
		Trusted:   r.trustedPort(),
	}
}

// trustedPort reports the address with which the node started, and the networks and user of the latest reload.
func (r *reporter) trustedPort() (p health.TrustedPort) {
	p.Listen = r.cfg.Config.RESP.TrustedListen
	if p.Listen == "" {
		return p
	}
	conf := r.credentials.Load().resp
	p.Networks, p.User = conf.TrustedNetworks.Strings(), conf.TrustedUser
	if err := r.server.Get().TrustedRefusal(); err != nil {
		p.Refusal = err.Error()
	}
	return p
}

// requestsServed returns the number of client commands that this node has handled plus the requests that its
// replicas have applied.
func (r *reporter) requestsServed() int64 {
	total := r.server.Get().Stats().Commands.Load()
	for _, s := range r.Statuses() {
		total += s.Requests
	}
	return total
}
