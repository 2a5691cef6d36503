package admission

import (
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/oplog"
)

const (
	// capacityMaxAge is how long a replica's report of its capacity is valid. It is below the default request timeout,
	// so that a write that waits for a failed replica's next report still succeeds.
	capacityMaxAge = 3 * time.Second
	// fullMaxAge is the age at which a request renews a replica's report that it is full.
	fullMaxAge = 100 * time.Millisecond
	// minRoom is the room below which a group counts as full, in bytes: about what a short key takes.
	minRoom = 256
)

// allowances holds what a leader knows of the room for its group's data.
type allowances struct {
	mu        sync.Mutex
	byReplica []reportedAllowance
	// excessBase is the least size of the data since they have exceeded their limit, or 0 if they are within it.
	excessBase atomic.Int64
	held       atomic.Int64 // see [Controller.Hold]
}

// reportedAllowance is the group's share of the room that another replica had at its last report.
type reportedAllowance struct {
	oplog.Allowance
	replica string
	at      time.Time
	renewed bool // an early report has been requested
}

// share returns the allowance of a group whose data have the given size. A node's groups grow independently, so each
// gets an equal part of the room until it is measured again.
func share(c groupapi.Capacity, size int64) oplog.Allowance {
	if c.Groups == 0 {
		return oplog.Allowance{}
	}
	room := (c.Bytes - size) / c.Groups
	return oplog.Allowance{Limit: size + room, Room: room, Reserve: max(c.Reserve/c.Groups, 1)}
}

// noteCapacity records a replica's report. It is measured against the leader's data, which the replica will have too.
func (c *Controller) noteCapacity(replica string, capacity groupapi.Capacity) {
	report := reportedAllowance{Allowance: share(capacity, c.cfg.State.DataBytes()), replica: replica, at: time.Now()}
	a := &c.allowances
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, old := range a.byReplica {
		if old.replica == replica {
			a.byReplica[i] = report
			return
		}
	}
	a.byReplica = append(a.byReplica, report)
}

// Allowance returns the bound for the next entry: the least of all replicas, less what scripts hold.
func (c *Controller) Allowance() oplog.Allowance {
	least, _ := c.leastAllowance()
	if least.Limited() {
		least.Reserve += c.allowances.excess(c.cfg.State.DataBytes(), least.Limit)
		least.Limit -= c.allowances.held.Load()
	}
	return least
}

// excess returns by how much the reserve begins above the limit. A limit that was lowered below the data would
// otherwise leave no reserve, and consumers could not drain their streams.
func (a *allowances) excess(size, limit int64) int64 {
	base := a.excessBase.Load()
	switch {
	case size <= limit:
		base = 0
	case base == 0 || size < base:
		base = size
	}
	a.excessBase.Store(base)
	if base == 0 {
		return 0
	}
	return max(base-limit, 0) // the limit may have risen since
}

// leastAllowance returns the least allowance of all replicas, and a replica that has no room, or "".
func (c *Controller) leastAllowance() (least oplog.Allowance, full string) {
	size := c.cfg.State.DataBytes()
	isFull := func(a oplog.Allowance) bool { return a.Limited() && max(a.Room, a.Limit-size) < minRoom }
	least = share(c.cfg.Capacity(), size)
	if isFull(least) {
		full = c.cfg.Replica
	}

	a := &c.allowances
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range a.byReplica {
		r := &a.byReplica[i]
		if !r.Limited() || time.Since(r.at) >= capacityMaxAge {
			continue
		}
		least = least.Min(r.Allowance)
		if full == "" && isFull(r.Allowance) {
			full = r.replica
		}
		// Ask early, so that a bulk load need not wait for the next report, and a refusal soon ends with its cause.
		halfUsed := r.Room > 0 && r.Limit-size < r.Room/2
		if !r.renewed && (halfUsed || isFull(r.Allowance) && time.Since(r.at) > fullMaxAge) {
			r.renewed = true
			tasks.Wake(c.cfg.ReportsWanted)
		}
	}
	return least, full
}

// Hold sets room aside for what scripts have written to their forks, until their requests are answered. A negative
// amount returns it.
func (c *Controller) Hold(bytes int64) { c.allowances.held.Add(bytes) }
