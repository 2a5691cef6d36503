// Package sentinel lets clients that are configured for Redis Sentinel find a working node. A master name stands
// for the leader of a group, so all nodes give the same answer. The package only observes: Raft elects the
// leaders, and any node serves any command, so a stale answer costs time but never a write.
package sentinel

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/rpc"
	"phonond/cluster/tasks"
	"phonond/fsm/system"
	"phonond/redisproto"
)

const (
	// minDownAfter is how long a group may be without a reachable leader before its names are down.
	minDownAfter = 3 * time.Second
	// downAfterElections raises minDownAfter for long election timeouts.
	downAfterElections = 3
	// switchTimeout bounds how long a stopping node waits to learn of its successor.
	switchTimeout = time.Second
	// switchGrace is how long a stopping master keeps serving after it has announced its successor. Redisson
	// looks for a new master once per second.
	switchGrace = 1500 * time.Millisecond
)

// Config connects a [Sentinel] to its node.
type Config struct {
	Settings *config.Config
	Log      *slog.Logger
	Tasks    *tasks.Tasks
	Peers    *rpc.Peers
	State    *metadata.State
	Survey   *health.Survey
	Groups   func() map[string]*group.Group // the local replicas
	Nodes    func() []system.Node           // all nodes, with their latest addresses
	RunID    func(node string) string       // a node's id in Redis's format
}

// Sentinel reports this node's leaderships to its peers. If the node has a Sentinel port, it also tracks all
// leaders and serves that port.
type Sentinel struct {
	Config
	leaderChanged tasks.Broadcast
	viewChanged   tasks.Broadcast
	view          atomic.Pointer[view]
	port, clients *redisproto.Server // the servers of the Sentinel port and the client port; nil until Open
}

// New returns a Sentinel that knows no leader yet.
func New(cfg Config) *Sentinel {
	s := &Sentinel{Config: cfg}
	s.view.Store(&view{cutOff: true})
	return s
}

// Open returns the server for the Sentinel port. It rejects clients until [Sentinel.Run] has found a leader.
func (s *Sentinel) Open(clients *redisproto.Server) *redisproto.Server {
	s.clients, s.port = clients, clients.NewSentinel(s.commands(), s.Settings.Sentinel.Auth == config.AuthRequired)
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
	t := newTracker(s.Peers.Self, s.Settings.Sentinel, max(minDownAfter, downAfterElections*s.Settings.Raft.ElectionTimeout))
	reports := make(chan report)
	polled := map[string]context.CancelFunc{}
	for {
		s.pollMembers(polled, reports)
		select {
		case r := <-reports: // this node's own report arrives at least once per pollHold
			t.observe(r, time.Now())
			s.apply(t.view(s.State.Load(), s.Nodes(), time.Now()))
		case <-s.Tasks.Ctx.Done():
			return
		}
	}
}

// apply replaces the view, and tells the clients what has changed. The view comes first, because a client may react
// by asking for it.
func (s *Sentinel) apply(next *view) {
	old := s.view.Swap(next)
	announced := map[string]bool{} // by group
	for _, m := range next.masters {
		was := old.master(m.name)
		if was != nil && was.addr != m.addr {
			s.port.Deliver(switchEvents(m.name, was.addr, m.addr, !announced[m.group]))
			announced[m.group] = true
		}
		if was != nil && m.down && !was.down {
			s.Log.Warn("Sentinel reports a master as down: its group has no reachable leader", "name", m.name, "group", m.group)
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

// switchEvents returns the messages that announce a new master. node-redis reacts only to +slave, whatever its name,
// and suspends its commands for a rediscovery each time. So only the first name of a group gets that message.
func switchEvents(name, from, to string, first bool) []redisproto.Message {
	words := func(addr string) string {
		host, port, _ := net.SplitHostPort(addr)
		return host + " " + port
	}
	events := []redisproto.Message{{Channel: "+switch-master", Payload: name + " " + words(from) + " " + words(to)}}
	if first {
		events = append(events, redisproto.Message{Channel: "+slave", Payload: "slave " + from + " " + words(from) + " @ " + name + " " + words(to)})
	}
	return events
}

// Master returns the address of the primary group's leader, or "" if none is known yet.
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
	limit := time.After(switchTimeout)
	for {
		changed := s.viewChanged.Wait()
		if !slices.ContainsFunc(s.view.Load().masters, func(m master) bool { return m.node == s.Peers.Self }) {
			break
		}
		select {
		case <-changed:
		case <-limit:
			return false
		case <-ctx.Done():
			return false
		}
	}
	select {
	case <-time.After(switchGrace):
	case <-ctx.Done():
	}
	return true
}
