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
	patience = 3 * time.Second
	// slowDiskPenalty is how long a disk stays marked as slow, so that an intermittently slow disk does not
	// make leadership flap.
	slowMemory = 10 * time.Minute
	// slowerThanRemote is the write latency above which a leader in another region is preferable.
	slowerThanFar = storage.VerySlowWrite
)

// SlowDisk records that this node's disk was recently slow.
type SlowDisk struct {
	until atomic.Pointer[time.Time]
}

// Recently reports whether the disk is marked as slow. If so, this node should lead only when no other can.
func (s *SlowDisk) Lately() bool {
	until := s.until.Load()
	return until != nil && time.Now().Before(*until)
}

// mark marks the disk as slow, and reports whether it was unmarked before.
func (s *SlowDisk) note() (news bool) {
	news = !s.Lately()
	until := time.Now().Add(slowMemory)
	s.until.Store(&until)
	return news
}

// ShedSlowDisk transfers leadership away while this node's disk keeps clients waiting, until the node stops.
func (l *Lead) LeaveSlowDisk() {
	notBefore := map[string]time.Time{}
	for l.Tasks.Pause(lookEvery, false) {
		if l.Writes.Slow() && l.Slow.note() {
			l.Log.Warn("the disk of this node is slow: no group should depend on it")
		}
		for name, g := range l.Groups() {
			waited, write := g.DiskWait()
			if write < storage.SlowWrite || !l.Slow.Lately() && (!g.IsLeader() || waited < patience) {
				continue
			}
			if l.Slow.note() {
				l.Log.Warn("the disk of this node is slow, and clients wait for it", "group", name, "write", write, "waited", waited)
			}
			if !g.IsLeader() || waited < patience || time.Now().Before(notBefore[name]) {
				continue
			}
			if heir := l.fasterHeir(name, g, write); heir != "" {
				l.Log.Warn("transferring leadership to a node with a faster disk", "group", name, "to", heir)
				l.transfer(g, heir)
			}
			notBefore[name] = time.Now().Add(shedEvery)
		}
	}
}

// fasterTarget returns a transfer target with a faster disk than this node's, whose write latency is given. It
// returns "" if a transfer would not help.
func (l *Lead) fasterHeir(name string, g *group.Group, write time.Duration) string {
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
		return !faster[id] || node == nil || node.Region != l.Region && write < slowerThanFar
	})
	heir, _ := l.successor(g, candidates, storage.SpaceOK)
	return heir
}
