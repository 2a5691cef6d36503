package group

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/groupapi"
	"phonond/cluster/status"
)

// snapshotPoll is the longest time between two checks whether a snapshot is due.
const snapshotPoll = 5 * time.Second

// snapshotRetry is the pause after a failed snapshot. Without it, a replica with too little disk space would
// keep its disk busy with doomed attempts.
const snapshotRetry = time.Minute

// lowSpaceDivisor divides Limits.SnapshotBytes while the disk is low on space, so that the log is compacted
// sooner.
const lowSpaceDivisor = 8

// maxTrailing is the maximum number of entries kept after a snapshot, regardless of their size.
const maxTrailing = 100_000

// snapshots takes a snapshot whenever one is due, and decides how much log raft keeps afterwards. Raft's own
// trigger is not used, because it ignores entry sizes and elapsed time.
func (g *Group) snapshots() {
	t := time.NewTicker(min(snapshotPoll, g.cfg.Limits.SnapshotInterval))
	defer t.Stop()
	plan := newSchedule(g.cfg.Limits, offsetOf(g.cfg.Replica, g.cfg.Servers))
	var failed time.Time
	low, urgent := false, false
	for {
		select {
		case <-t.C:
		case <-g.stopped.Done():
			return
		}
		wasLow := low
		low = g.cfg.Space().Level != status.SpaceOK
		urgent = low && (urgent || !wasLow) // compact the log as soon as the disk becomes low on space
		g.adjustRetention(low)
		entries, bytes := g.stats.entries.Load(), g.stats.bytes.Load()
		if !urgent && !plan.due(entries, bytes, low) || time.Since(failed) < snapshotRetry {
			continue
		}
		switch err := g.Snapshot(); {
		case err == nil, errors.Is(err, raft.ErrNothingNewToSnapshot):
			plan.taken(entries, bytes)
			urgent = false
		case g.stopped.Err() == nil:
			g.log.Warn("snapshot failed; will retry", "error", err)
			failed = time.Now()
		}
	}
}

// Snapshot takes a snapshot now, and returns when it is on the disk.
func (g *Group) Snapshot() error {
	done := make(chan error, 1)
	g.proposals.Go(func() { done <- g.raft.Snapshot().Error() })
	select {
	case err := <-done:
		return err
	case <-g.stopped.Done():
		return groupapi.ErrStopped
	}
}

// adjustRetention sets how many entries raft keeps after a snapshot: about TrailingBytes worth, but at least
// TrailingEntries. While the disk is low on space, it keeps only TrailingEntries.
func (g *Group) adjustRetention(low bool) {
	entries := g.stats.entries.Load()
	if entries == 0 {
		return
	}
	perEntry := max(g.stats.bytes.Load()/entries, 1)
	g.raft.SetMaxRetained(uint64(g.cfg.Limits.CatchUpBytes / perEntry))
	trailing := min(max(uint64(g.cfg.Limits.TrailingBytes/perEntry), g.cfg.Limits.TrailingEntries), maxTrailing)
	if low {
		trailing = min(g.cfg.Limits.TrailingEntries, maxTrailing)
	}
	if now := g.raft.ReloadableConfig().TrailingLogs; trailing < now/2 || trailing > now*2 {
		g.reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = trailing })
	}
}
