package rebalance

import (
	"slices"
	"sync/atomic"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

const (
	// maxDiskWait is how long clients may be kept waiting solely by the leader's disk before it transfers
	// leadership to a voter with a clearly faster one.
	maxDiskWait = 3 * time.Second
	// slowDiskPenalty is how long a disk stays marked as slow, so that an intermittently slow disk does not
	// make leadership flap.
	slowDiskPenalty = 10 * time.Minute
	// slowerThanRemote is the write latency above which a leader in another region is preferable.
	slowerThanRemote = storage.VerySlowWrite
)

// SlowDisk records that this node's disk was recently slow.
type SlowDisk struct {
	until atomic.Pointer[time.Time]
}

// Recently reports whether the disk is marked as slow. If so, this node should lead only when no other can.
func (s *SlowDisk) Recently() bool {
	until := s.until.Load()
	return until != nil && time.Now().Before(*until)
}

// mark marks the disk as slow, and reports whether it was unmarked before.
func (s *SlowDisk) mark() (changed bool) {
	changed = !s.Recently()
	until := time.Now().Add(slowDiskPenalty)
	s.until.Store(&until)
	return changed
}

// ShedSlowDisk transfers leadership away while this node's disk keeps clients waiting, until the node stops.
func (l *Leader) ShedSlowDisk() {
	notBefore := map[string]time.Time{}
	for l.Tasks.Pause(checkInterval, false) {
		if l.Writes.Slow() && l.Slow.mark() {
			l.Log.Warn("the disk of this node is slow: no group should depend on it")
		}
		for name, g := range l.Groups() {
			waited, write := g.DiskWait()
			if write < storage.SlowWrite || !l.Slow.Recently() && (!g.IsLeader() || waited < maxDiskWait) {
				continue
			}
			if l.Slow.mark() {
				l.Log.Warn("the disk of this node is slow, and clients wait for it", "group", name, "write", write, "waited", waited)
			}
			if !g.IsLeader() || waited < maxDiskWait || time.Now().Before(notBefore[name]) {
				continue
			}
			if target := l.fasterTarget(name, g, write); target != "" {
				l.Log.Warn("transferring leadership to a node with a faster disk", "group", name, "to", target)
				l.transferTo(g, target)
			}
			notBefore[name] = time.Now().Add(transferBackoff)
		}
	}
}

// fasterTarget returns a transfer target with a faster disk than this node's, whose write latency is given. It
// returns "" if a transfer would not help.
func (l *Leader) fasterTarget(name string, g *group.Group, write time.Duration) string {
	others := map[string]time.Duration{}
	for _, id := range g.Status().Voters {
		if id != l.Node {
			others[id] = 0
		}
	}
	for id, all := range l.Survey.Nodes() {
		for _, s := range all {
			if _, votes := others[id]; votes && s.Group == name {
				others[id] = s.LogWrite
			}
		}
	}
	faster := storage.FasterVoters(write, others)
	state := l.State.Load()
	candidates := slices.DeleteFunc(slices.Clone(state.Group(name).Leaders), func(id string) bool {
		node := state.Node(id)
		return !faster[id] || node == nil || node.Region != l.Region && write < slowerThanRemote
	})
	target, _ := l.pickTarget(g, candidates, storage.SpaceOK)
	return target
}
