package group

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// Fence takes the replica out of its group for good, and keeps it open for [Group.LogEnd] and [Group.Recover]. Once it
// returns without an error, no quorum that includes the replica can commit another entry, confirm a read or hold a lease.
// The caller must have recorded that the replica is to be reopened with [Config.Fenced].
func (g *Group) Fence() error {
	g.fenced.Store(true)
	g.lead.End(nil)
	g.raft.Fence()
	if !tasks.Sleep(g.tasks.Ctx, g.raft.GrantRemaining()) {
		return groupapi.ErrStopped
	}
	return g.raft.Err()
}

// Fenced reports whether [Group.Fence] was called, in this run or an earlier one.
func (g *Group) Fenced() bool { return g.fenced.Load() }

// SawLeader reports whether the replica has known a leader since it was opened.
func (g *Group) SawLeader() bool { return g.elections.SawLeader() }

// Electorate returns the voters in the replica's last configuration, and the members whose vote may differ in a
// configuration that another replica uses.
func (g *Group) Electorate() (voters, changing []string) {
	servers := g.raft.Servers()
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, string(s.ID))
		}
	}
	return voters, raftshim.Changing(servers)
}

// RecoveryTarget is the new replica from which a group restarts after it has permanently lost its quorum.
type RecoveryTarget struct {
	Replica string           // name of the new replica
	Storage *storage.Storage // the new replica's storage, which must be empty
	Calls   []command.Call   // if not nil, commands applied to the recovered state in one extra entry
	Facts   fsm.Recovery     // what the cluster knows and the recovered state may lack
}

// Recover closes this replica and seeds a new one with its state, as the group's only voter. It is meant for a
// group that has permanently lost its quorum.
//
// The state includes every entry in the local log, committed or not; clients never learned the outcome of the
// uncommitted ones. choose receives that state and returns the new replica.
//
// This replica's storage is left unchanged, so after an error or a crash it can be opened and recovered again.
func (g *Group) Recover(choose func(fsm.State) (RecoveryTarget, error)) error {
	if g.closed.Swap(true) {
		return groupapi.ErrStopped
	}
	err := g.halt()
	if err == nil {
		err = g.writeRecovered(choose)
	}
	return errors.Join(err, g.raft.Close())
}

func (g *Group) writeRecovered(choose func(fsm.State) (RecoveryTarget, error)) (err error) {
	// A replica that has unloaded its state finishes the snapshot even if raft stops, and is then ahead of its log.
	if index, _ := g.Digest(); index > g.raft.AppliedIndex() {
		return errors.New("the replica was installing a snapshot")
	}
	end, err := g.raft.Position()
	if err != nil {
		return err
	}
	if err := g.applyLogUpTo(end.Index); err != nil {
		return err
	}

	m := g.state.RLock()
	g.state.RUnlock() // the replica is halted, so only this goroutine changes the machine
	to, err := choose(m)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Storage.Close()) }()
	if to.Calls != nil {
		end.Index++
	}
	recovered, err := g.beginEpoch(to, end)
	if err != nil {
		return err
	}
	if g.cfg.Tracer != nil {
		g.cfg.Tracer.Recovered(recovered)
	}
	return g.raft.Seed(to.Storage, to.Replica, end, recovered)
}

// beginEpoch turns the state into that of the new replica, whose log ends at end, and returns a snapshot of it.
func (g *Group) beginEpoch(to RecoveryTarget, end Position) (fsm.Snapshot, error) {
	m := g.state.Lock() // halting a replica does not stop its readers
	defer g.state.Unlock()
	if to.Calls != nil {
		if err := g.applyCalls(m, end, to.Calls); err != nil {
			return nil, err
		}
	}
	m.BeginEpoch(to.Facts)
	return m.Snapshot(), nil
}

// applyLogUpTo applies the rest of a halted replica's log, whether it is committed or not.
func (g *Group) applyLogUpTo(last uint64) error {
	for index := g.raft.AppliedIndex() + 1; index <= last; index++ {
		var l raft.Log
		if err := g.raft.GetLog(index, &l); err != nil {
			return err
		}
		if l.Type != raft.LogCommand {
			continue
		}
		if _, err := g.applier.apply(&l); err != nil {
			return fmt.Errorf("recover group %s: cannot apply entry %d", g.cfg.Name, index)
		}
	}
	return nil
}

// applyCalls applies calls as the entry at the given position. It fails if one of them does.
func (g *Group) applyCalls(m fsm.Machine, at Position, calls []command.Call) error {
	outcomes, err := m.Apply(at.Index, at.Term, &oplog.Entry{
		Epoch:    m.Epoch(),
		Term:     at.Term,
		Stamp:    m.Clock(),
		Wall:     g.cfg.Clocks.WallTime(m.Clock() + m.Offset()),
		Requests: []oplog.Request{{Kind: oplog.FromLeader, Calls: calls}},
	})
	if err != nil {
		return err
	}
	for _, reply := range outcomes[0].Replies {
		if reply.IsError() {
			return errors.New(reply.Str)
		}
	}
	return nil
}

// LogEnd returns the last vote and entry on this replica's disk, and the entry's wall-clock time in Unix ms.
func (g *Group) LogEnd() (end Position, wall int64, err error) {
	end, err = g.raft.Position()
	clock := g.state.Clock()
	wall = clock.Logged + clock.Offset
	// A replica that has seen no leader since it started has not applied its log.
	for index := end.Index; err == nil && index > clock.Applied; index-- {
		var l raft.Log
		if g.raft.GetLog(index, &l) != nil {
			break // the entry was just truncated by a new leader, or compacted
		}
		if l.Type == raft.LogCommand { // only commands carry a timestamp; Raft's own entries do not
			e, _, err := applied.Decode(g.raft, &l)
			if err == nil {
				wall = e.Wall
			}
			return end, wall, err
		}
	}
	return end, wall, err
}
