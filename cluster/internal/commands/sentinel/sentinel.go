// Package sentinel lets clients that are configured for Redis Sentinel find a working node. A master name stands
// for the leader of a group, so all nodes give the same answer. The package elects nobody: Raft elects the
// leaders, and any node serves any command, so a stale answer costs time but never a write. Package node runs it.
package sentinel

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto"
)

const (
	// minDownAfter is how long a group may be without a reachable leader before its names are down.
	minDownAfter = 3 * time.Second
	// downAfterElections raises minDownAfter for long election timeouts.
	downAfterElections = 3
	// electionFactor extends that time while a quorum of the group's voters responds.
	electionFactor = 2
	// switchTimeout bounds how long a node waits to learn the outcome of a transfer that has succeeded.
	switchTimeout = time.Second
	// switchGrace is how long a stopping master keeps serving after it has announced its successor. Redisson
	// looks for a new master once per second.
	switchGrace = 1500 * time.Millisecond
)

// Config connects a [Sentinel] to its node.
type Config struct {
	Settings   *config.Config
	Region     string // this node's region
	Started    time.Time
	Log        *slog.Logger
	Tasks      *tasks.Tasks
	Peers      *rpc.Peers
	State      *metadata.State
	Groups     group.Local
	Membership *membership.Membership
	Leadership Leadership
	Network    transport.Network // connects as a client would, never through a relay
}

// Leadership moves the leadership of groups.
type Leadership interface {
	// Failover transfers a group's leadership to the best voter.
	Failover(group string) error
}

// Sentinel reports this node's leaderships to its peers. If the node has a Sentinel port, it also tracks all
// leaders and serves that port.
type Sentinel struct {
	Config
	reportChanged tasks.Broadcast
	viewChanged   tasks.Broadcast
	view          atomic.Pointer[view]
	port, clients *redisproto.Server // the servers of the Sentinel port and the client port; nil until Open

	probes         probes
	claims         claims
	substitution   substitution
	sent, received referrals // of clients to masters: by this sentinel, and by any sentinel to this node
	dismissing     periods   // only Run uses it
	failovers      sync.Map  // the groups for which SENTINEL FAILOVER is running here
}

// New returns a Sentinel that knows no leader yet.
func New(cfg Config) *Sentinel {
	s := &Sentinel{Config: cfg}
	s.probes.byNode = map[string]*probe{}
	s.substitution.results = map[string]results{}
	s.sent.groups = map[string][]string{}
	s.received.groups = map[string][]string{}
	s.claims.byGroup = map[string]claim{}
	s.view.Store(&view{cutOff: true})
	return s
}

// Open returns the server for the Sentinel port. It rejects clients until [Sentinel.Run] has found the leaders.
func (s *Sentinel) Open(clients *redisproto.Server) *redisproto.Server {
	s.clients = clients
	s.port = clients.NewSentinel(s.commands(), s.Settings.Sentinel.Auth == config.AuthRequired)
	s.port.RejectClients(true)
	return s.port
}

// Close closes the Sentinel port, if it is open.
func (s *Sentinel) Close() {
	if s.port != nil {
		s.port.Close()
	}
}

// Run tracks the leaders until the node stops. It returns immediately if the node has no Sentinel port.
func (s *Sentinel) Run() {
	if s.port == nil {
		return
	}
	t := newTracker(s.Peers.Self, s.Settings.Sentinel, s.downAfter(), time.Now())
	history := masterships{}
	reports := make(chan report)
	polled := map[string]context.CancelFunc{}
	for {
		s.pollMembers(polled, reports)
		select {
		case r := <-reports: // this node's own report arrives at least once per pollHold
			t.observe(r, time.Now())
			v := t.view(s.State.Load(), s.Membership.Nodes(), time.Now())
			s.apply(v)
			referred := s.received.take(s.Peers.Self)
			s.dismiss(history.update(v, s.Peers.Self, s.Region, referred, s.probes.cutOffFrom, time.Now()))
		case <-s.Tasks.Ctx.Done():
			return
		}
	}
}

// downAfter is how long an instance may be silent before it is down.
func (s *Sentinel) downAfter() time.Duration {
	return max(minDownAfter, downAfterElections*s.Settings.Raft.ElectionTimeout)
}

// apply replaces the view, and tells the clients what has changed. The view comes first, because a client may react
// by asking for it.
func (s *Sentinel) apply(next *view) {
	old := s.view.Swap(next)
	if list := events(old, next); len(list) > 0 {
		s.port.Deliver(list)
	}
	for _, m := range next.masters {
		if was := old.master(m.name); was != nil && m.down && !was.down {
			s.Log.Warn("Sentinel reports a master as down: its group has no reachable leader", "name", m.name,
				"group", m.group)
		}
	}
	if next.cutOff != old.cutOff {
		s.port.RejectClients(next.cutOff)
	}
	s.clients.DivertClients(next.divert)
	if next.disconnect && !old.disconnect {
		s.Log.Warn("closing client connections, so that Sentinel clients look for another node")
		s.clients.DisconnectClients()
	}
	s.viewChanged.Signal()
}

// dismiss sends the clients that connected during the given periods back to the sentinels.
func (s *Sentinel) dismiss(leave periods) {
	if slices.Equal(leave, s.dismissing) {
		return
	}
	if len(leave) > len(s.dismissing) {
		s.Log.Info("a master has moved to another region: each connection that was opened while this node was that master is closed after its next reply")
	}
	s.dismissing = leave
	if len(leave) == 0 {
		s.clients.DismissClients(nil)
	} else {
		s.clients.DismissClients(leave.contain)
	}
}

// Master returns the address of the primary group's master, or "" while the node is starting.
func (s *Sentinel) Master() string {
	if m := s.view.Load().master(s.Settings.Sentinel.Names[0]); m != nil {
		return m.addr
	}
	return ""
}

// AwaitSwitch is called by a stopping node that has transferred its leaderships. It waits until the new masters are
// announced and clients have had time to follow, or until ctx is done. It reports whether it saw the switch.
func (s *Sentinel) AwaitSwitch(ctx context.Context) (switched bool) {
	if s.port == nil || s.clients.ClientCount() == 0 {
		return false
	}
	leadsNothing := func(v *view) bool {
		return !slices.ContainsFunc(v.masters, func(m master) bool { return m.leader == s.Peers.Self })
	}
	if !s.awaitView(ctx, switchTimeout, leadsNothing) {
		return false
	}
	tasks.Sleep(ctx, switchGrace)
	return true
}

// awaitView waits until the view satisfies ok. It returns false after the timeout, or once ctx is done.
func (s *Sentinel) awaitView(ctx context.Context, timeout time.Duration, ok func(*view) bool) bool {
	limit := time.After(timeout)
	for {
		changed := s.viewChanged.Wait()
		if ok(s.view.Load()) {
			return true
		}
		select {
		case <-changed:
		case <-limit:
			return false
		case <-ctx.Done():
			return false
		}
	}
}
