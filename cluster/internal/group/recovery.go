package group

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/storage"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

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
// This replica's storage is left unchanged, so Recover can be repeated after an error or a crash.
func (g *Group) Recover(choose func(fsm.State) (RecoveryTarget, error)) error {
	err := g.halt()
	if err == nil {
		err = g.writeRecovered(choose)
	}
	return errors.Join(err, g.raft.Close())
}

func (g *Group) writeRecovered(choose func(fsm.State) (RecoveryTarget, error)) (err error) {
	end, err := g.raft.Position()
	if err != nil {
		return err
	}
	for index := g.raft.AppliedIndex() + 1; index <= end.Index; index++ {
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
	m := g.state.RLock()
	g.state.RUnlock() // the replica is halted, so nothing else applies entries
	to, err := choose(m)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Storage.Close()) }()
	if to.Calls != nil {
		e := oplog.Entry{
			Epoch: m.Epoch(),
			Term:  end.Term,
			Stamp: m.Clock(),
			Wall:  g.cfg.Clocks.WallTime(m.Clock() + m.Offset()),
		}
		e.Requests = []oplog.Request{{Kind: oplog.FromLeader, Calls: to.Calls}}
		end.Index++
		done, err := m.Apply(end.Index, end.Term, &e)
		if err != nil {
			return err
		}
		for _, reply := range done[0].Replies {
			if reply.IsError() {
				return errors.New(reply.Str)
			}
		}
	}
	m.BeginEpoch(to.Facts)
	if g.cfg.Tracer != nil {
		g.cfg.Tracer.Recovered(m.Snapshot())
	}
	return g.raft.Seed(to.Storage, to.Replica, end, m.Snapshot())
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
