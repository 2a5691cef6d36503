// Package admission decides which requests a leader accepts. The [Budget] bounds the memory of pending requests, and
// the [Controller] checks disk space and memory, and computes the allowances of entries. A rejected request was not
// applied.
package admission

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// spaceMaxAge is how long a voter's report of its free space is valid.
const spaceMaxAge = 10 * time.Second

// Raft is what a [Controller] needs to know of the replica's consensus state.
type Raft interface {
	Voters() []string
}

// Config holds the parts of a group and of its node that a [Controller] uses.
type Config struct {
	Replica string
	Raft    Raft
	State   *applied.State
	Lead    *leadership.Tracker
	Log     *slog.Logger

	Space      func() status.Space      // the free space on this node's disk
	MemoryFull func() bool              // whether this node has reached its memory limit
	Capacity   func() groupapi.Capacity // this node's memory for the group

	// ReportsWanted is signalled, without blocking, when the other replicas should report before they are due.
	ReportsWanted chan<- struct{}
	// LevelChanged is signalled, without blocking, when the group's space level changes.
	LevelChanged chan<- struct{}
}

// Controller rejects writes for which there is no disk space or memory.
type Controller struct {
	cfg        Config
	allowances allowances

	mu        sync.Mutex
	byNode    map[string]reportedSpace              // the voters' latest reports
	rejection atomic.Pointer[groupapi.NoSpaceError] // why the group rejects some or all writes, or nil
}

type reportedSpace struct {
	node string
	status.Space
	at time.Time
}

func (r reportedSpace) recent() bool { return time.Since(r.at) < spaceMaxAge }

// NewController returns a controller that has no reports from other voters yet.
func NewController(cfg Config) *Controller {
	return &Controller{cfg: cfg, byNode: map[string]reportedSpace{}}
}

// MemoryFull reports whether this node's heap, or the data on any replica, has reached its node's memory limit.
func (c *Controller) MemoryFull() bool { return c.fullReplica() != "" }

func (c *Controller) fullReplica() string {
	if c.cfg.MemoryFull() {
		return c.cfg.Replica
	}
	_, full := c.leastAllowance()
	return full
}

// NoteHeartbeat records what a replica has reported of its disk and memory.
func (c *Controller) NoteHeartbeat(replica string, p groupapi.HeartbeatResponse) {
	c.NoteSpace(replica, p.Space)
	c.noteCapacity(replica, p.Capacity)
}

// NoteSpace records a voter's disk space report.
func (c *Controller) NoteSpace(node string, now status.Space) {
	c.mu.Lock()
	was := c.byNode[node].Level
	c.byNode[node] = reportedSpace{node: node, Space: now, at: time.Now()}
	c.mu.Unlock()
	if now.Level != was {
		c.Update()
	}
}

// VoterSpace returns a voter's latest disk space report, or unlimited space if the report is missing or stale.
func (c *Controller) VoterSpace(node string) status.Space {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h, ok := c.byNode[node]; ok && h.recent() {
		return h.Space
	}
	return storage.UnlimitedSpace()
}

// Update recomputes which writes the leader accepts, and returns the reason if it rejects any. An
// entry needs disk space on the leader and on a quorum of voters. So the group's space level (ok, low or full)
// is the worse of the leader's and that of the quorum with the most space, which counts as its fullest disk.
// For example, with three voters that are ok, low and full, that quorum is low.
//
// Voters without a recent report are ignored. If the rest are not a quorum, only the leader's disk counts; the
// group may then be unable to commit, but raft detects that itself.
func (c *Controller) Update() *groupapi.NoSpaceError {
	mine := c.cfg.Space()
	known := []reportedSpace{{node: c.cfg.Replica, Space: mine}}

	voters := c.cfg.Raft.Voters()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range voters {
		if h, ok := c.byNode[node]; ok && node != c.cfg.Replica && h.recent() {
			known = append(known, h)
		}
	}

	// The levels sort from ok to full, so the first disks form the quorum with the most space.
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

	was := c.rejection.Swap(now)
	if levelOf(was) != level {
		tasks.Wake(c.cfg.LevelChanged)
		switch {
		case c.cfg.Lead.Current() == nil:
		case now != nil:
			c.cfg.Log.Warn("not enough disk space; rejecting writes that add data (level low) or all writes (level full)",
				"level", level, "disks", now.Where)
		default:
			c.cfg.Log.Info("disk space recovered; accepting all writes again")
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

// SpaceError returns the reason why the group rejects some or all writes, or nil.
func (c *Controller) SpaceError() *groupapi.NoSpaceError { return c.spaceError(c.cfg.Space()) }

// spaceError is SpaceError for the given free space on this node. That of the other voters comes from their latest
// reports.
func (c *Controller) spaceError(mine status.Space) *groupapi.NoSpaceError {
	if v := c.rejection.Load(); levelOf(v) == status.SpaceOK && mine.Level == status.SpaceOK {
		return nil
	}
	return c.Update()
}

// DisksFull returns an error while the group rejects all writes.
func (c *Controller) DisksFull() error {
	if why := c.SpaceError(); levelOf(why) == status.SpaceFull {
		return why
	}
	return nil
}

// SampleWrite is a typical client write. Health reports use it to ask whether writes would be accepted.
var SampleWrite = (&oplog.Request{Kind: oplog.Run, ProposerID: 1, Seq: 1, Calls: fsm.Call("SET", "k", "v")}).Append(nil)

// Admit returns an error if there is not enough disk space or memory for an encoded request. Health reports call it
// with [SampleWrite], so they reflect every check added here.
func (c *Controller) Admit(request []byte) error {
	if full := c.fullReplica(); full != "" && c.grows(request) {
		return fmt.Errorf("%w on %s", groupapi.ErrNoMemory, placement.ReplicaNode(full))
	}

	mine := c.cfg.Space()
	why := c.spaceError(mine)
	switch {
	case levelOf(why) == status.SpaceFull, levelOf(why) == status.SpaceLow && c.grows(request):
		return why
	case raftshim.DiskUsage(len(request)) > mine.Room:
		why := &groupapi.NoSpaceError{Level: status.SpaceLow}
		mine.Level = status.SpaceLow // the free space does not suffice for this request
		addDisk(why, c.cfg.Replica, mine)
		return why
	}
	return nil
}

// grows reports whether a request may grow the state. Registering a proposer does not count, although it takes
// a little space: deletions need a registered proposer, and must work while disks are low on space.
func (c *Controller) grows(request []byte) bool {
	r, _, err := oplog.DecodeRequest(request)
	if err != nil {
		return true // unreachable: the leader queues only valid requests
	}
	m := c.cfg.State.RLock()
	defer c.cfg.State.RUnlock()
	return slices.ContainsFunc(r.Calls, m.Grows)
}
