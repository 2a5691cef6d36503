package group

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// RecoveryTarget is the replica with which a new life of a group begins.
type RecoveryTarget struct {
	Replica string           // its name
	Storage *storage.Storage // empty
	Calls   []command.Call   // executed in one more entry, if there are any
	Token   uint64           // the highest fencing token that any group is known to have given
}

// Recover closes this replica, and writes its state into the storage of a successor. The group then has the
// successor as its only voter. Succeed is meant for a group that has lost the majority of its voters for
// good.
//
// The state includes all entries in the log of this replica, committed or not. Clients do not know the
// outcome of those that were not. choose gets this state, and returns the successor.
//
// The storage of this replica stays as it is. After an error or a crash, Succeed can be repeated.
func (g *Group) Recover(choose func(*fsm.Machine) (RecoveryTarget, error)) error {
	err := g.halt()
	if err == nil {
		err = g.writeRecovered(choose)
	}
	return errors.Join(err, g.raft.Close())
}

func (g *Group) writeRecovered(choose func(*fsm.Machine) (RecoveryTarget, error)) (err error) {
	end, err := g.raft.Position()
	if err != nil {
		return err
	}
	for index := g.raft.AppliedIndex() + 1; index <= end.Index; index++ {
		var l raft.Log
		if err := g.raft.GetLog(index, &l); err != nil {
			return err
		}
		if l.Type == raft.LogCommand && g.apply(&l) == ErrStopped {
			return fmt.Errorf("entry %d of group %s cannot be applied", index, g.cfg.Name)
		}
	}
	m := g.machine
	to, err := choose(m)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Storage.Close()) }()
	if to.Calls != nil {
		e := fsm.Entry{Epoch: m.Epoch(), Term: end.Term, Stamp: m.Clock(), Wall: g.wallAt(m.Clock()), Requests: []fsm.Request{{Kind: fsm.FromLeader, Calls: to.Calls}}}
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
	m.BeginEpoch(to.Token)
	return g.raft.Seed(to.Storage, to.Replica, end, m.Snapshot())
}

// LogEnd returns the last vote and the last entry on the disk of this replica, and when that entry was made, in Unix ms.
func (g *Group) LogEnd() (end Position, wall int64, err error) {
	end, err = g.raft.Position()
	g.mu.RLock()
	applied := g.machine.Index()
	wall = g.machine.Clock() + g.machine.Offset()
	g.mu.RUnlock()
	// A replica that was started without a leader has not applied the entries of its log.
	for index := end.Index; err == nil && index > applied; index-- {
		var l raft.Log
		if g.raft.GetLog(index, &l) != nil {
			break // a new leader or a snapshot has just removed it
		}
		if l.Type == raft.LogCommand { // Raft's own entries have no time
			e, _, err := g.decode(&l)
			if err == nil {
				wall = e.Wall
			}
			return end, wall, err
		}
	}
	return end, wall, err
}
