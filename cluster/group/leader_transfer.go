package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
)

// probeInterval is a pause in the transfer of the leadership. The leader asks its heir, the voter that
// gets the leadership, whether the heir has all entries. If not, the leader asks again after this
// pause.
const probeInterval = 10 * time.Millisecond

// transferWrites is for how many average writes a transfer may wait for the leader's own disk: two entries in flight, the new
// term and the vote, each of which may take twice as long.
const transferWrites = 8

var (
	// ErrTransferring is returned while the leadership is being handed over.
	ErrTransferring = errors.New("the lead is being handed over already")
	// ErrTransferUnconfirmed is returned if the heir was told to take the lead, and this replica still leads. The heir may win its
	// election yet.
	ErrTransferUnconfirmed = errors.New("it has not been elected")
	errTransferTimeout     = errors.New("that takes too long")
)

// TransferLeadership hands the leadership over to a voter, which should be up to date. During the transfer
// requests wait, for two election timeouts at most, or longer if the disk here is slow. A nil error means that this replica is not
// leader any more, but not that the voter is leader.
//
// Raft's own transfer is not used, because it may wait for ever for a follower that is behind. Raft
// accepts no entries during a transfer. So this replica would accept no entries until it is
// restarted, even if it loses the leadership and wins it again (hashicorp/raft#696).
func (g *Group) TransferLeadership(ctx context.Context, node string) error {
	target, err := g.voter(node)
	if err != nil {
		return err
	}
	lead := g.lead.Load()
	if lead == nil {
		return ErrNotLeader
	}
	if g.transferring.Swap(true) {
		return ErrTransferring
	}
	defer g.transferring.Store(false)
	select {
	case g.membershipLock <- struct{}{}: // an entry that changes the members would make the heir's log too short
		defer func() { <-g.membershipLock }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer g.suspendLease(ctx)()
	limit := 2*g.cfg.Timing.Election + transferWrites*g.raft.WriteLatency()
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errTransferTimeout)
	defer cancel()
	defer context.AfterFunc(g.stopped, cancel)()

	held, err := g.pauseProposals(ctx)
	defer func() {
		for range held {
			<-g.inFlight
		}
	}()
	if err != nil {
		err = fmt.Errorf("the entries in flight have to end before: %w", err)
	} else if err = g.catchUp(ctx, lead, target); err != nil {
		err = fmt.Errorf("it has to get all entries before: %w", err)
	} else {
		err = g.sendTimeoutNow(ctx, lead, target)
	}
	if g.lead.Load() != lead {
		return nil
	}
	return fmt.Errorf("node %s does not take the lead: %w", node, err)
}

// sendTimeoutNow tells the heir to take the lead, and waits until this replica is not leader any more.
func (g *Group) sendTimeoutNow(ctx context.Context, lead *leadership, target raft.Server) error {
	err := g.exchange(ctx, lead, func() error { return g.raft.SendTimeoutNow(target) })
	if err == nil {
		err = g.whileLeading(ctx, lead, nil)
	}
	return fmt.Errorf("%w: %w", ErrTransferUnconfirmed, err)
}

// voter returns the group's voter on a node.
func (g *Group) voter(node string) (raft.Server, error) {
	for _, s := range g.Servers() {
		switch {
		case placement.ReplicaNode(string(s.ID)) != node:
		case s.Suffrage != raft.Voter:
			return s, fmt.Errorf("node %s is no voter of group %s", node, g.cfg.Name)
		default:
			return s, nil
		}
	}
	return raft.Server{}, fmt.Errorf("node %s has no replica of group %s", node, g.cfg.Name)
}

// pauseProposals waits until no entry is in flight, and keeps new entries from being proposed. For
// this it fills the channel inFlight, which has a token for each entry in flight. The result held
// is the number of tokens that the caller has to remove to end the pause.
func (g *Group) pauseProposals(ctx context.Context) (held int, err error) {
	for ; held < cap(g.inFlight); held++ {
		select {
		case g.inFlight <- struct{}{}:
		case <-ctx.Done():
			return held, context.Cause(ctx)
		}
	}
	return held, nil
}

// catchUp waits until the heir has the last entry of the leader's log. That entry is of the
// leader's own term. To ask the heir, catchUp sends an AppendEntries message that has no entries,
// but names the index and the term of the last entry in the log. The message succeeds if the heir
// has that entry.
func (g *Group) catchUp(ctx context.Context, lead *leadership, target raft.Server) error {
	for {
		answer := new(raft.AppendEntriesResponse)
		err := g.exchange(ctx, lead, func() error { return g.raft.Probe(target, lead.term, answer) })
		if err != nil || answer.Success {
			return err
		}
		if answer.Term > lead.term {
			return ErrNotLeader
		}
		select {
		case <-time.After(probeInterval):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// exchange runs the function f and waits for its result. The function sends a message, and returns
// when the answer arrives, or at the latest when the connections are closed. exchange stops waiting
// earlier if this replica is not leader any more, or if the context ends.
func (g *Group) exchange(ctx context.Context, lead *leadership, f func() error) error {
	answered := make(chan error, 1)
	go func() { answered <- f() }()
	return g.whileLeading(ctx, lead, answered)
}

// whileLeading waits for an answer, or returns ErrNotLeader when this replica is not leader any
// more.
func (g *Group) whileLeading(ctx context.Context, lead *leadership, answered <-chan error) error {
	for {
		changed := g.LeaderChanged()
		if g.lead.Load() != lead {
			return ErrNotLeader
		}
		select {
		case err := <-answered:
			return err
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
