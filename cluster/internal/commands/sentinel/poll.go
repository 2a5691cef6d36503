package sentinel

import (
	"context"
	"maps"
	"slices"
	"time"

	"phonond/cluster/internal/peer/rpc"
)

// A node with a Sentinel port long-polls every node, itself included, for the groups that it leads. So it learns of a
// new leader within half a round trip, also without a replica of the group, and names only leaders that it can reach.
// While all leaders are known, it polls the other nodes less often: see [claims].

const (
	methodPoll = "sentinel.poll"
	// pollHold is how long a node holds a poll if its leaderships do not change.
	pollHold = 500 * time.Millisecond
	// pollRetry is the delay after a poll that failed.
	pollRetry = 250 * time.Millisecond
)

// epoch orders the leaderships of a group. Terms of different generations are not comparable.
type epoch struct {
	Generation uint64 `json:"generation,omitempty"` // see [system.Group.RecoveryGen]
	Term       uint64 `json:"term"`
}

func (e epoch) before(other epoch) bool {
	return e.Generation < other.Generation || e.Generation == other.Generation && e.Term < other.Term
}

// poll is the request of methodPoll.
type poll struct {
	Known    map[string]epoch `json:"known"` // Leads of the last report; nil asks for an immediate reply
	From     string           `json:"from,omitempty"`
	Reached  map[string]bool  `json:"reached,omitempty"`  // whether the sender can connect to client ports, by node
	Referred []string         `json:"referred,omitempty"` // the groups for which it has sent clients to the receiver
}

// report is a node's reply to a poll.
type report struct {
	node       string
	Leads      map[string]epoch `json:"leads"`                // by group; never nil
	Sentinel   string           `json:"sentinel,omitempty"`   // the address of its Sentinel port
	Replica    string           `json:"replica,omitempty"`    // the address at which it presents itself as a replica
	Substitute string           `json:"substitute,omitempty"` // the node to name instead of this one
	Down       []string         `json:"down,omitempty"`       // the groups whose masters its sentinel reports as down
}

// Handlers returns the RPC handlers, which nodes without a Sentinel port need too.
func (s *Sentinel) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{methodPoll: rpc.JSON(s.servePoll)}
}

// LeaderChanged must be called when a local replica gains or loses its leadership. It does not block.
func (s *Sentinel) LeaderChanged() { s.reportChanged.Signal() }

func (s *Sentinel) servePoll(p poll) (report, error) {
	changed := s.reportChanged.Wait()
	s.received.add(s.Peers.Self, p.Referred...)
	s.updateSubstitute(p)
	if p.Known != nil && maps.Equal(p.Known, s.leads()) {
		select {
		case <-changed:
		case <-time.After(pollHold):
		case <-s.Tasks.Ctx.Done():
			return report{}, s.Tasks.Ctx.Err()
		}
	}
	return report{
		Leads:      s.leads(),
		Sentinel:   s.Settings.SentinelAddr(),
		Replica:    s.Settings.SentinelReplicaAddr(),
		Substitute: s.substitution.current(),
		Down:       s.view.Load().downGroups(),
	}, nil
}

// updateSubstitute takes a sentinel's probes into account, and releases the held polls if the substitute changes.
func (s *Sentinel) updateSubstitute(p poll) {
	chosen, changed := s.substitution.update(s.State.Load(), s.Peers.Self, p.From, p.Reached, time.Now())
	s.probes.setOwnPort(s.Peers.Self, s.substitution.blockedSince())
	switch {
	case !changed:
		return
	case chosen == "":
		s.Log.Info("Sentinel names this node again while it leads")
	default:
		s.Log.Warn("no other node can connect to this node's client port, so Sentinel names a substitute while this node leads: check the firewall and resp.advertise",
			"address", s.Settings.RESPAddr(), "substitute", chosen)
	}
	s.reportChanged.Signal()
}

// leads returns the groups that this node leads.
func (s *Sentinel) leads() map[string]epoch {
	leads := map[string]epoch{}
	for name, g := range s.Groups.All() {
		if term, ok := g.LeaderTerm(); ok {
			leads[name] = epoch{Generation: s.State.Generation(name), Term: term}
		}
	}
	return leads
}

// pollMembers starts and stops pollers, so that each member of the cluster has one.
func (s *Sentinel) pollMembers(polled map[string]context.CancelFunc, reports chan<- report) {
	members := s.State.Load().NodeIDs()
	for node, stop := range polled {
		if node != s.Peers.Self && !slices.Contains(members, node) {
			stop()
			delete(polled, node)
		}
	}
	for _, node := range members {
		if polled[node] == nil {
			ctx, stop := context.WithCancel(s.Tasks.Ctx)
			polled[node] = stop
			s.Tasks.Go(func() { s.pollNode(ctx, node, reports) })
		}
	}
}

// pollNode passes a node's reports on, and probes its client port, until ctx is done.
func (s *Sentinel) pollNode(ctx context.Context, node string, reports chan<- report) {
	defer s.probes.forget(node)
	var last report
	for ctx.Err() == nil {
		p := poll{
			Known:    last.Leads,
			From:     s.Peers.Self,
			Reached:  s.probes.resultsFor(node, last.Substitute != ""),
			Referred: s.sent.take(node),
		}
		r, err := s.fetch(ctx, node, p)
		s.claims.set(node, r.Leads)
		last = r
		r.node = node
		if err != nil {
			s.probes.forget(node)
			s.sent.add(node, p.Referred...)
		} else {
			if node != s.Peers.Self {
				s.probeIfDue(ctx, node)
			}
			select {
			case reports <- r:
			case <-ctx.Done():
			}
		}
		if err != nil {
			s.Tasks.Pause(pollRetry, false)
		} else if s.mayRest(r) && s.claims.rest(ctx, s.State.Load().Groups) {
			last.Leads = nil // the node need not hold the next poll
		}
	}
}

// mayRest reports whether the next poll of a report's sender can wait while all leaders are known: see [claims].
func (s *Sentinel) mayRest(r report) bool {
	return len(r.Leads) == 0 && r.node != s.Peers.Self && s.Settings.Raft.ElectionTimeout >= minRestElection
}

// fetch polls a node once.
func (s *Sentinel) fetch(ctx context.Context, node string, p poll) (report, error) {
	ctx, cancel := context.WithTimeout(ctx, pollHold+rpc.Timeout)
	defer cancel()
	return rpc.CallJSON[report](ctx, s.Peers, node, methodPoll, p)
}
