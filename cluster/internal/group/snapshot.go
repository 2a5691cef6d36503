package group

import (
	"errors"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/tasks"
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

// snapshotter takes a snapshot whenever one is due, and decides how much log raft keeps afterwards. Raft's own
// trigger is not used, because it ignores entry sizes and elapsed time.
type snapshotter struct {
	cfg   *Config
	log   *slog.Logger
	tasks *tasks.Tasks
	raft  *raftshim.Raft
	stats *counters
}

func (s *snapshotter) run() {
	t := time.NewTicker(min(snapshotPoll, s.cfg.Limits.SnapshotInterval))
	defer t.Stop()
	plan := newSchedule(s.cfg.Limits, offsetOf(s.cfg.Replica, s.cfg.Servers))
	var failed time.Time
	low, urgent := false, false
	for {
		select {
		case <-t.C:
		case <-s.tasks.Ctx.Done():
			return
		}

		wasLow := low
		low = s.cfg.Space().Level != status.SpaceOK
		urgent = low && (urgent || !wasLow) // compact the log as soon as the disk becomes low on space
		s.adjustRetention(low)

		entries := s.stats.entries.Load()
		bytes := s.stats.bytes.Load()
		due := urgent || plan.due(entries, bytes, low)
		if !due || time.Since(failed) < snapshotRetry {
			continue
		}

		switch err := s.take(); {
		case err == nil, errors.Is(err, raft.ErrNothingNewToSnapshot):
			plan.taken(entries, bytes)
			urgent = false
		case s.tasks.Ctx.Err() == nil:
			s.log.Warn("snapshot failed; will retry", "error", err)
			failed = time.Now()
		}
	}
}

// Snapshot takes a snapshot now, and returns when it is on the disk.
func (g *Group) Snapshot() error { return g.snapshots.take() }

func (s *snapshotter) take() error {
	done := make(chan error, 1)
	s.tasks.Go(func() { done <- s.raft.Snapshot().Error() })
	select {
	case err := <-done:
		return err
	case <-s.tasks.Ctx.Done():
		return groupapi.ErrStopped
	}
}

// adjustRetention sets how many entries raft keeps after a snapshot: about TrailingBytes worth, but at least
// TrailingEntries. While the disk is low on space, it keeps only TrailingEntries.
func (s *snapshotter) adjustRetention(low bool) {
	entries := s.stats.entries.Load()
	if entries == 0 {
		return
	}
	perEntry := max(s.stats.bytes.Load()/entries, 1)
	s.raft.SetMaxRetained(uint64(s.cfg.Limits.CatchUpBytes / perEntry))

	trailing := min(max(uint64(s.cfg.Limits.TrailingBytes/perEntry), s.cfg.Limits.TrailingEntries), maxTrailing)
	if low {
		trailing = min(s.cfg.Limits.TrailingEntries, maxTrailing)
	}
	// The average entry size changes all the time, so reconfigure raft only if it is off by more than a factor of two.
	if now := s.raft.ReloadableConfig().TrailingLogs; trailing < now/2 || trailing > now*2 {
		s.raft.Reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = trailing })
	}
}
