package group

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/raftshim"
	"phonond/cluster/groupapi"
	"phonond/cluster/placement"
	"phonond/cluster/status"
	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// The leader polls the voters' free space every spacePollInterval. A report is valid for spaceMaxAge.
const (
	spacePollInterval = time.Second
	spaceMaxAge       = 10 * time.Second
)

// reportedSpaces holds the voters' latest disk space reports.
type reportedSpaces struct {
	mu     sync.Mutex
	byNode map[string]reportedSpace
	// rejection is the reason why the group rejects some or all writes, or nil.
	rejection atomic.Pointer[groupapi.NoSpaceError]
}

type reportedSpace struct {
	node string
	status.Space
	at time.Time
}

// watchSpace polls the voters' disk space while this replica is the leader. On every replica, it also
// preallocates the vote file while there is space, so that the node can still vote on a full disk.
func (g *Group) watchSpace() {
	t := time.NewTicker(spacePollInterval)
	defer t.Stop()
	preallocateFailed := false
	for {
		select {
		case <-t.C:
		case <-g.stopped.Done():
			return
		}
		g.logEnds.note(g.raft.LastIndex())
		if g.IsLeader() && g.cfg.Peers != nil {
			voters := g.otherVoters()
			for _, node := range voters {
				asked := time.Now()
				g.cfg.Peers.Heartbeat(node, false, func(p groupapi.HeartbeatResponse, err error) {
					if err == nil {
						g.roundTrips.note(node, time.Since(asked))
						g.noteSpace(node, p.Space)
					}
				})
			}
			g.queue.chunkTarget.Store(g.queue.chunkSizeFor(g.roundTrips.toQuorum(voters)))
		}
		g.updateAdmission()
		if g.cfg.Space().Level == status.SpaceOK {
			if err := g.raft.Preallocate(); err != nil && !preallocateFailed {
				preallocateFailed = true // log the preallocation failure only once
				g.log.Warn("failed to preallocate the vote file; this node will be unable to vote if its disk fills up", "error", err)
			}
		}
	}
}

// noteSpace records a voter's disk space report.
func (g *Group) noteSpace(node string, now status.Space) {
	s := &g.reportedSpaces
	s.mu.Lock()
	if s.byNode == nil {
		s.byNode = map[string]reportedSpace{}
	}
	was := s.byNode[node].Level
	s.byNode[node] = reportedSpace{node, now, time.Now()}
	s.mu.Unlock()
	if now.Level != was {
		g.updateAdmission()
	}
}

// voterSpace returns a voter's latest disk space report, or unlimited space if the report is missing or stale.
func (g *Group) voterSpace(node string) status.Space {
	s := &g.reportedSpaces
	s.mu.Lock()
	defer s.mu.Unlock()
	if h, ok := s.byNode[node]; ok && time.Since(h.at) < spaceMaxAge {
		return h.Space
	}
	return storage.UnlimitedSpace()
}

// updateAdmission recomputes which writes the leader accepts, and returns the reason if it rejects any. An
// entry needs disk space on the leader and on a quorum of voters. So the group's space level (ok, low or full)
// is the worse of the leader's and that of the quorum with the most space, which counts as its fullest disk.
// For example, with three voters that are ok, low and full, that quorum is low.
//
// Voters without a recent report are ignored. If the rest are not a quorum, only the leader's disk counts; the
// group may then be unable to commit, but raft detects that itself.
func (g *Group) updateAdmission() *groupapi.NoSpaceError {
	mine := g.cfg.Space()
	known := []reportedSpace{{node: g.cfg.Replica, Space: mine}}
	voters := g.voters()
	s := &g.reportedSpaces
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, node := range voters {
		if h, ok := s.byNode[node]; ok && node != g.cfg.Replica && time.Since(h.at) < spaceMaxAge {
			known = append(known, h)
		}
	}
	slices.SortStableFunc(known, func(a, b reportedSpace) int { return cmp.Compare(a.Level, b.Level) })
	level := mine.Level
	if quorum := len(voters)/2 + 1; quorum <= len(known) {
		level = max(level, known[quorum-1].Level)
	}
	var now *groupapi.NoSpaceError
	if level != status.SpaceOK {
		now = &groupapi.NoSpaceError{Level: level}
		for _, h := range known {
			addDisk(now, h.node, h.Space)
		}
	}
	was := s.rejection.Swap(now)
	if levelOf(was) != level {
		g.queue.wakeProposer() // keys may have expired while the disks were full
		switch {
		case !g.IsLeader():
		case now != nil:
			g.log.Warn("not enough disk space; rejecting writes that add data (level low) or all writes (level full)", "level", level, "disks", now.Where)
		default:
			g.log.Info("disk space recovered; accepting all writes again")
		}
	}
	return now
}

// addDisk lists a replica's node in the error if its disk is low on space or full.
func addDisk(e *groupapi.NoSpaceError, replica string, s status.Space) {
	if s.Level == status.SpaceOK {
		return
	}
	if e.Where != "" {
		e.Where += ", "
	}
	e.Where += fmt.Sprintf("%s (%d MiB free)", placement.ReplicaNode(replica), s.Free>>20)
}

func levelOf(e *groupapi.NoSpaceError) status.SpaceLevel {
	if e == nil {
		return status.SpaceOK
	}
	return e.Level
}

// spaceError returns the reason why the group rejects some or all writes, or nil. mine is the current free
// space on this node; that of the other voters comes from their latest reports.
func (g *Group) spaceError(mine status.Space) *groupapi.NoSpaceError {
	if v := g.reportedSpaces.rejection.Load(); levelOf(v) == status.SpaceOK && mine.Level == status.SpaceOK {
		return nil
	}
	return g.updateAdmission()
}

// spaceFull returns an error while the group rejects all writes.
func (g *Group) spaceFull() error {
	if why := g.spaceError(g.cfg.Space()); levelOf(why) == status.SpaceFull {
		return why
	}
	return nil
}

// sampleWrite is a typical client write. Health reports use it to ask whether writes would be accepted.
var sampleWrite = proposal{Request: (&oplog.Request{Kind: oplog.Run, ProposerID: 1, Seq: 1, Calls: fsm.Call("SET", "k", "v")}).Append(nil)}

// admit returns an error if there is not enough disk space or memory for a request. Health reports call it with
// [sampleWrite], so they reflect every check added here.
func (g *Group) admit(c *proposal) error {
	if g.cfg.MemoryFull() && g.grows(c) {
		return groupapi.ErrNoMemory
	}
	mine := g.cfg.Space()
	why := g.spaceError(mine)
	switch {
	case levelOf(why) == status.SpaceFull, levelOf(why) == status.SpaceLow && g.grows(c):
		return why
	case raftshim.DiskUsage(len(c.Request)) > mine.Room:
		why := &groupapi.NoSpaceError{Level: status.SpaceLow}
		mine.Level = status.SpaceLow // the free space does not suffice for this request
		addDisk(why, g.cfg.Replica, mine)
		return why
	}
	return nil
}

// grows reports whether a request may grow the state. Registering a proposer does not count, although it takes
// a little space: deletions need a registered proposer, and must work while disks are low on space.
func (g *Group) grows(c *proposal) bool {
	r, _, err := oplog.DecodeRequest(c.Request)
	if err != nil {
		return true // unreachable: the leader queues only valid requests
	}
	g.mu.RLock()
	defer g.mu.RUnlock()
	return slices.ContainsFunc(r.Calls, g.machine.Grows)
}

// voters returns the ids of the group's voters.
func (g *Group) voters() []string {
	var list []string
	for _, s := range g.Servers() {
		if s.Suffrage == raft.Voter {
			list = append(list, string(s.ID))
		}
	}
	return list
}

// otherVoters returns the ids of the voters except this replica.
func (g *Group) otherVoters() []string {
	return slices.DeleteFunc(g.voters(), func(id string) bool { return id == g.cfg.Replica })
}

// opensTerm reports whether data encodes the first entry of a term, which is written even to a full disk.
func opensTerm(data []byte) bool {
	e, err := decodeChecked(data)
	return err == nil && len(e.Requests) == 0 && e.CheckIndex == 0
}
