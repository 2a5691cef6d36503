package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/redisproto"
)

var (
	// ErrStopping is returned by the probes and [Survey.LastToken] once the node has been told to stop.
	ErrStopping = errors.New("the node is stopping")
	// ErrNoGroup is returned by a probe of a group that does not exist.
	ErrNoGroup = errors.New("there is no such group")
)

const (
	readinessTTL  = time.Second     // how long a readiness result is cached
	leaderTimeout = time.Second     // how long the readiness probe waits for the leaders' status
	serveTimeout  = 2 * time.Second // bounds the serving probe's reads: several intercontinental round trips
)

// Probes implements the readiness and serving probes of a node.
type Probes struct {
	Tasks  *tasks.Tasks
	Survey *Survey
	Groups group.Local
	Server *late.Value[*redisproto.Server]
	// Assignment and Placement are used only while the node is running.
	Assignment Assignment
	Placement  Placement

	stopping atomic.Bool
	reset    atomic.Bool // set when earlier readiness results must be discarded

	mu        tasks.Mutex // lets concurrent probes and scrapes share one evaluation
	readiness Readiness
	checked   time.Time
	result    error
}

// Assignment compares the local replicas with those that the metadata assigns to this node.
type Assignment interface {
	// CheckComplete returns an error while an assigned replica has not joined its group.
	CheckComplete() error
}

// Placement knows where the clients of this node store their keys and sessions.
type Placement interface {
	// EssentialGroups returns the groups without which the node is useless to clients.
	EssentialGroups() []string
}

// Stop makes both probes fail with [ErrStopping].
func (p *Probes) Stop() { p.stopping.Store(true) }

// Reset makes the node unready again, as at startup. It is called when a group's recovery discards a replica.
func (p *Probes) Reset() { p.reset.Store(true) }

// Unready says that the node is stopping, or that an assigned replica has not joined its group. Otherwise it returns
// "".
func (p *Probes) Unready() string {
	if p.stopping.Load() {
		return ErrStopping.Error()
	}
	if err := p.Assignment.CheckComplete(); err != nil {
		return err.Error()
	}
	return ""
}

// up returns an error if the node serves no clients at all.
func (p *Probes) up() error {
	switch {
	case p.stopping.Load() || p.Tasks.Ctx.Err() != nil:
		return ErrStopping
	case !p.Groups.Running():
		return metadata.ErrStarting
	case metadata.TooOld(p.Survey.State.Load()):
		return metadata.ErrTooOld
	}
	return cmp.Or(p.Stuck(), p.Survey.Gate.Err())
}

// Stuck returns an error if a local replica makes no progress.
func (p *Probes) Stuck() error {
	groups := p.Groups.All()
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		if err := groups[name].Stuck(); err != nil {
			return fmt.Errorf("the replica of group %s is stuck: %w", name, err)
		}
	}
	return nil
}

// Ready returns nil if the node's replicas are caught up, so that another node may be stopped. Given a group name, it
// instead returns nil if that group is readable and writable.
func (p *Probes) Ready(ctx context.Context, name string) error {
	if name == "" {
		if err := p.up(); err != nil {
			return err
		}
		return p.cachedReadiness()
	}
	if err := p.Serving(ctx, name); err != nil {
		return err
	}
	for _, g := range p.Survey.Groups() {
		if g.Name == name && !g.Health.Writable {
			return fmt.Errorf("group %s cannot be written: %s", name, g.Health.Why)
		}
	}
	return nil
}

func (p *Probes) cachedReadiness() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.reset.Swap(false) {
		p.readiness = Readiness{}
		p.checked = time.Time{}
	}
	if p.checked.IsZero() || time.Since(p.checked) >= readinessTTL {
		p.result = p.readiness.Next(time.Now(), p.problems())
		p.checked = time.Now()
	}
	return p.result
}

// Run evaluates readiness whenever the node is not ready yet, even if nothing probes it. Otherwise the first probe
// might arrive during an outage, when no leader can confirm that the node has caught up.
func (p *Probes) Run() {
	for p.Tasks.Pause(readinessTTL, false) {
		p.mu.Lock()
		pending := p.reset.Load() || p.checked.IsZero() || p.result != nil
		p.mu.Unlock()
		if pending {
			_ = p.Ready(p.Tasks.Ctx, "") // the result is cached for the next probe
		}
	}
}

// problems compares the local replicas with their leaders. It queries no other nodes, so that one hung node does not
// make the rest unready.
func (p *Probes) problems() (list []Problem) {
	if err := p.Assignment.CheckComplete(); err != nil {
		list = append(list, Problem{Severity: Syncing, Why: err.Error()})
	}
	groups := p.Groups.All()
	leaders := p.leaderStatuses(groups)
	for name, g := range groups {
		local := g.Status()
		list = append(list, CheckLocal(&local, leaders[name]))
	}
	return list
}

// leaderStatuses returns the status of each group's leader by group name, omitting leaders that do not respond.
func (p *Probes) leaderStatuses(groups map[string]*group.Group) map[string]*status.Status {
	ctx, cancel := context.WithTimeout(p.Tasks.Ctx, leaderTimeout)
	defer cancel()
	nodes := map[string]bool{}
	for _, g := range groups {
		nodes[g.Leader()] = true
	}
	delete(nodes, "")
	leaders := map[string]*status.Status{}
	replies := tasks.Map(slices.Collect(maps.Keys(nodes)), func(id string) []status.Status {
		all, _ := p.Survey.Node(ctx, id) // ignore the error: without the leader's response, readiness is Unknown
		return all
	})
	for _, s := range slices.Concat(replies...) {
		if s.Serving {
			leaders[s.Group] = &s
		}
	}
	return leaders
}

// Serving returns nil if a load balancer should send clients to this node, or, given a group name, clients of that
// group. Full memory and full disks do not count: reads and deletes still work, and no other node would do better.
func (p *Probes) Serving(ctx context.Context, name string) error {
	if err := p.up(); err != nil {
		return err
	}
	if name != "" && p.Survey.State.Load().Group(name) == nil {
		return ErrNoGroup
	}
	if err := RejectsClients(p.Server.Get()); err != nil {
		return fmt.Errorf("node %s: %w", p.Survey.Peers.Self, err)
	}
	if name != "" {
		return p.Survey.State.Ping(ctx, name)
	}

	ctx, cancel := context.WithTimeout(ctx, serveTimeout)
	defer cancel()
	for _, name := range p.Placement.EssentialGroups() {
		// Fail fast, because scrapes run this probe too and should not block during an outage. A replica that has not
		// joined its group yet never knows the leader.
		if g := p.Groups.All()[name]; g != nil && g.Leader() == "" && len(g.Servers()) > 0 {
			return fmt.Errorf("group %s has no leader that this node can reach", name)
		}
		if err := p.Survey.State.Ping(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// RejectsClients returns an error if server is under CLIENT PAUSE or at maxclients, and nil otherwise.
func RejectsClients(server *redisproto.Server) error {
	return cmp.Or(server.Paused(), server.Saturated())
}
