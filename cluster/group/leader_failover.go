package group

import (
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
)

// Fast failover: a voter campaigns early when the leader's process has exited, where Raft alone would wait for
// a randomized election timeout.
//
// When a process exits, its connections close and its host refuses new ones. If the leader has also been silent
// for a while, it is presumed dead. A power failure or a partition gives no such signal, so the election
// timeout still applies to them.
//
// An election is always safe. If the old leader is in fact alive, it steps down and clients see a short pause.

const (
	// probeTimeout is the dial timeout for checking whether the leader's host refuses connections.
	probeTimeout = time.Second
	// The leader counts as silent after HomeElection/silenceDivisor without contact, in which time a live
	// leader sends one or two heartbeats.
	silenceDivisor = 5
	// The candidates in Config.FailoverOrder campaign HomeElection/turnDivisor apart.
	turnDivisor = 7
)

// watchForFailover starts an election whenever the leader's process has exited, until the group stops.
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

// campaignInTurn starts an election when this replica's turn comes, unless the old leader reappears or another
// is elected first. since is when the leader was found dead.
func (g *Group) campaignInTurn(dead raft.ServerID, turn int, since time.Time) {
	election, term := g.cfg.Timing.HomeElection, g.raft.CurrentTerm()
	gone := func(d time.Duration) bool { return g.leaderless(dead, d) && !g.raft.LastContact().After(since) }
	if !gone(election / silenceDivisor) {
		return
	}
	// Voters reject candidates until their promises not to replace the old leader (lease grants) expire.
	for left := g.raft.GrantRemaining(); left > 0; left = g.raft.GrantRemaining() {
		if !gone(left) {
			return
		}
	}
	if !gone(time.Duration(turn) * election / turnDivisor) {
		return
	}
	if g.raft.CurrentTerm() != term && !gone(election/turnDivisor) { // another candidate's election is in progress
		return
	}
	g.log.Info("leader's process has exited; starting an election", "leader", dead)
	g.raft.Campaign()
	g.leaderless(dead, election/turnDivisor) // wait until raft has forgotten the old leader
}

// refusesConnections reports whether dialing a replica fails with ECONNREFUSED, which means that its process is
// not running.
func (g *Group) refusesConnections(addr raft.ServerAddress) bool {
	c, err := g.cfg.Stream.Dial(addr, probeTimeout)
	if err == nil {
		c.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// leaderless sleeps for d, and reports whether the group is still running without a new leader.
func (g *Group) leaderless(dead raft.ServerID, d time.Duration) bool {
	if !g.pause(d) {
		return false
	}
	_, leader := g.raft.LeaderWithID()
	return leader == "" || leader == dead
}
