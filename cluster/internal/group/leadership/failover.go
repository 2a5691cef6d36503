package leadership

import (
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/placement"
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
	// The leader counts as silent after HomeTimeout/silenceDivisor without contact, in which time a live
	// leader sends one or two heartbeats.
	silenceDivisor = 5
	// The candidates in FailoverOrder campaign HomeTimeout/turnDivisor apart.
	turnDivisor = 7
)

// WatchForFailover starts an election whenever the leader's process has exited, until the group stops.
func (e *Elections) WatchForFailover() {
	for {
		select {
		case <-e.cfg.Raft.Hangups():
		case <-e.cfg.Tasks.Ctx.Done():
			return
		}

		addr, dead := e.cfg.Raft.LeaderWithID()
		if dead == "" || string(dead) == e.cfg.Replica || e.cfg.FailoverOrder == nil {
			continue
		}
		turn := slices.Index(e.cfg.FailoverOrder(placement.ReplicaNode(string(dead))), e.cfg.Node)
		since := time.Now()
		if turn >= 0 && e.refusesConnections(addr) {
			e.campaignInTurn(dead, turn, since)
		}
	}
}

// campaignInTurn starts an election when this replica's turn comes, unless the old leader reappears or another
// is elected first. since is when the leader was found dead.
func (e *Elections) campaignInTurn(dead raft.ServerID, turn int, since time.Time) {
	election := e.cfg.HomeTimeout
	term := e.cfg.Raft.CurrentTerm()
	// gone sleeps for d, and then reports whether the old leader has stayed silent and has no successor.
	gone := func(d time.Duration) bool { return e.leaderless(dead, d) && !e.cfg.Raft.LastContact().After(since) }
	if !gone(election / silenceDivisor) {
		return
	}

	// Voters reject candidates until their promises not to replace the old leader (lease grants) expire.
	for left := e.cfg.Raft.GrantRemaining(); left > 0; left = e.cfg.Raft.GrantRemaining() {
		if !gone(left) {
			return
		}
	}

	if !gone(time.Duration(turn) * election / turnDivisor) {
		return
	}
	if e.cfg.Raft.CurrentTerm() != term && !gone(election/turnDivisor) { // another candidate's election is in progress
		return
	}

	if !e.cfg.Raft.Campaign() {
		return
	}
	e.cfg.Log.Info("leader's process has exited; starting an election", "leader", dead)
	e.leaderless(dead, election/turnDivisor) // wait until raft has forgotten the old leader
}

// refusesConnections reports whether dialing a replica fails with ECONNREFUSED, which means that its process is
// not running.
func (e *Elections) refusesConnections(addr raft.ServerAddress) bool {
	c, err := e.cfg.Stream.Dial(addr, probeTimeout)
	if err == nil {
		c.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// leaderless sleeps for d, and reports whether the group is still running without a new leader.
func (e *Elections) leaderless(dead raft.ServerID, d time.Duration) bool {
	if !e.cfg.Tasks.Pause(d, false) || e.cfg.Tasks.Ctx.Err() != nil {
		return false
	}
	_, leader := e.cfg.Raft.LeaderWithID()
	return leader == "" || leader == dead
}
