package group

import (
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
)

// A voter replaces the leader early when the leader's process has ended. Raft alone would wait for the election timeout,
// and then ask for votes at a random moment.
//
// The end of a process closes its connections, and then its system refuses new ones. If the leader has also sent nothing
// for a while, it is gone. A machine without power and a cut network give no such sign: then the election timeout applies.
//
// An election is safe at any time, also if the old leader still works. It would lose the leadership, and clients would
// notice a short pause.

const (
	// probeTimeout is how long the system of a leader's machine has to refuse a connection.
	probeTimeout = time.Second
	// silenceDivisor: a leader counts as silent if nothing has come from it for 1/silence of the home voters' election timeout.
	// Meanwhile one that works sends one or two heartbeats.
	silenceDivisor = 5
	// turnDivisor is the part of that timeout after which the next heir asks for votes.
	turnDivisor = 7
)

// watchForFailover asks for votes when the process of the leader has ended, and returns when the group stops.
func (g *Group) watchForFailover() {
	for {
		select {
		case <-g.raft.Hangups():
		case <-g.stopped.Done():
			return
		}
		addr, dead := g.raft.LeaderWithID()
		if dead == "" || string(dead) == g.cfg.Replica || g.cfg.FailoverOrder == nil {
			continue
		}
		turn := slices.Index(g.cfg.FailoverOrder(placement.ReplicaNode(string(dead))), g.cfg.Node)
		if since := time.Now(); turn >= 0 && g.refusesConnections(addr) {
			g.campaignInTurn(dead, turn, since)
		}
	}
}

// campaignInTurn asks for votes when it is this replica's turn, unless the leader is heard again or the group has another one. The
// parameter since is when the leader was found to be gone.
func (g *Group) campaignInTurn(dead raft.ServerID, turn int, since time.Time) {
	election, term := g.cfg.Timing.HomeElection, g.raft.CurrentTerm()
	gone := func(d time.Duration) bool { return g.leaderless(dead, d) && !g.raft.LastContact().After(since) }
	if !gone(election / silenceDivisor) {
		return
	}
	// A voter refuses its vote while it is bound by a promise to the old leader.
	for left := g.raft.GrantRemaining(); left > 0; left = g.raft.GrantRemaining() {
		if !gone(left) {
			return
		}
	}
	if !gone(time.Duration(turn) * election / turnDivisor) {
		return
	}
	if g.raft.CurrentTerm() != term && !gone(election/turnDivisor) { // another heir is being elected
		return
	}
	g.log.Info("the leader's process has ended: asking for votes", "leader", dead)
	g.raft.Campaign()
	g.leaderless(dead, election/turnDivisor) // until raft has forgotten the old leader
}

// refusesConnections reports whether a machine refuses connections to a replica. Then no process is listening.
func (g *Group) refusesConnections(addr raft.ServerAddress) bool {
	c, err := g.cfg.Stream.Dial(addr, probeTimeout)
	if err == nil {
		c.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// leaderless waits for d. It returns false if the group has another leader by then, or stops.
func (g *Group) leaderless(dead raft.ServerID, d time.Duration) bool {
	if !g.pause(d) {
		return false
	}
	_, leader := g.raft.LeaderWithID()
	return leader == "" || leader == dead
}
