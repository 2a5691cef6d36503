package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
)

// probeInterval is how often the leader checks whether the transfer target has caught up.
const probeInterval = 10 * time.Millisecond

// transferWrites is the number of average disk writes that a leadership transfer's timeout includes. A transfer
// waits for four writes (two batches of entries, the new term and the vote), each counted twice.
const transferWrites = 8

var (
	// ErrTransferring is returned while a leadership transfer is in progress.
	ErrTransferring = errors.New("a leadership transfer is already in progress")
	// ErrTransferUnconfirmed is returned if the target was sent TimeoutNow but this replica is still the
	// leader. The target may yet win its election.
	ErrTransferUnconfirmed = errors.New("target was not elected")
	errTransferTimeout     = errors.New("timed out")
)

// TransferLeadership transfers the leadership to the voter on node, which should be up to date. Requests wait
// during the transfer, for at most two election timeouts plus an allowance for a slow disk. A nil error means
// that this replica has stepped down, not that the target has won.
//
// The library's own transfer is not used. It can wait forever for a lagging follower while rejecting all
// entries, even after losing and regaining the leadership, until the process restarts (hashicorp/raft#696).
func (g *Group) TransferLeadership(ctx context.Context, node string) error {
	return g.members.transfer(ctx, node)
}

func (m *membership) transfer(ctx context.Context, node string) error {
	target, err := m.voter(node)
	if err != nil {
		return err
	}
	lead := m.lead.Current()
	if lead == nil {
		return groupapi.ErrNotLeader
	}

	if m.transferring.Swap(true) {
		return ErrTransferring
	}
	defer m.transferring.Store(false)
	select {
	case m.slot <- struct{}{}: // block membership changes, whose entries would make the transfer target lag again
		defer func() { <-m.slot }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	// Voters that have granted this leader a lease would reject the target, so first let their grants expire.
	resumeLease := m.lease.Suspend(ctx)
	defer resumeLease()

	limit := 2*m.cfg.Timing.Election + transferWrites*m.raft.WriteLatency()
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errTransferTimeout)
	defer cancel()
	defer context.AfterFunc(m.stopped, cancel)()

	// Stop the log from growing, let the target receive all of it, and then tell the target to campaign.
	resume, err := m.queue.Pause(ctx)
	defer resume()
	if err != nil {
		err = fmt.Errorf("wait for entries in flight: %w", err)
	} else if err = m.catchUp(ctx, lead, target); err != nil {
		err = fmt.Errorf("wait for target to catch up: %w", err)
	} else {
		err = m.sendTimeoutNow(ctx, lead, target)
	}
	// err is never nil here. Success shows only in that this replica has stepped down.
	if m.lead.Current() != lead {
		return nil
	}
	return fmt.Errorf("transfer leadership to node %s: %w", node, err)
}

// sendTimeoutNow makes the target start an election, and waits until this replica steps down or ctx is done. It always
// returns an error, which matters only if this replica is still the leader.
func (m *membership) sendTimeoutNow(ctx context.Context, lead *leadership.Period, target raft.Server) error {
	err := m.exchange(ctx, lead, func() error { return m.raft.SendTimeoutNow(target) })
	if err == nil {
		err = m.whileLeading(ctx, lead, nil)
	}
	return fmt.Errorf("%w: %w", ErrTransferUnconfirmed, err)
}

// voter returns the group's voter on a node.
func (m *membership) voter(node string) (raft.Server, error) {
	for _, s := range m.raft.Servers() {
		switch {
		case placement.ReplicaNode(string(s.ID)) != node:
		case s.Suffrage != raft.Voter:
			return s, fmt.Errorf("node %s is not a voter of group %s", node, m.cfg.Name)
		default:
			return s, nil
		}
	}
	return raft.Server{}, fmt.Errorf("node %s has no replica of group %s", node, m.cfg.Name)
}

// catchUp probes the target until it has the leader's last entry, which is always of the leader's own term.
func (m *membership) catchUp(ctx context.Context, lead *leadership.Period, target raft.Server) error {
	for {
		reply := new(raft.AppendEntriesResponse)
		err := m.exchange(ctx, lead, func() error { return m.raft.Probe(target, lead.Term, reply) })
		if err != nil || reply.Success {
			return err
		}
		if reply.Term > lead.Term {
			return groupapi.ErrNotLeader
		}
		if !tasks.Sleep(ctx, probeInterval) {
			return context.Cause(ctx)
		}
	}
}

// exchange runs the RPC f and waits for its result, but gives up if this replica steps down or ctx is done. f
// must return at the latest when the transport closes.
func (m *membership) exchange(ctx context.Context, lead *leadership.Period, f func() error) error {
	answered := make(chan error, 1)
	go func() { answered <- f() }()
	return m.whileLeading(ctx, lead, answered)
}

// whileLeading waits for a result from the given channel. It returns [groupapi.ErrNotLeader] if lead ends first.
func (m *membership) whileLeading(ctx context.Context, lead *leadership.Period, answered <-chan error) error {
	for {
		changed := m.lead.Changed()
		if m.lead.Current() != lead {
			return groupapi.ErrNotLeader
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
