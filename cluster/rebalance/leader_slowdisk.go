package rebalance

import (
	"slices"
	"sync/atomic"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

const (
	// patience is how long clients may wait for a leader's disk alone. Then the leader hands over to a voter with a clearly
	// faster disk.
	patience = 3 * time.Second
	// slowMemory is how long a slow disk counts as slow after it was seen to be. So the lead does not go back and forth when a
	// disk is slow again and again.
	slowMemory = 10 * time.Minute
	// slowerThanFar is how long a write takes on a disk that is worse than a leader in another region.
	slowerThanFar = storage.VerySlowWrite
)

// SlowDisk remembers that this node's disk was slow.
type SlowDisk struct {
	until atomic.Pointer[time.Time]
}

// Lately reports whether this node should lead no group if others can.
func (s *SlowDisk) Lately() bool {
	until := s.until.Load()
	return until != nil && time.Now().Before(*until)
}

// note remembers that the disk is slow, and reports whether that is new.
func (s *SlowDisk) note() (news bool) {
	news = !s.Lately()
	until := time.Now().Add(slowMemory)
	s.until.Store(&until)
	return news
}

// LeaveSlowDisk hands over the groups that this node leads when clients wait for its disk.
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
				l.Log.Warn("transferring the leadership to a node with a faster disk", "group", name, "to", heir)
				l.transfer(g, heir)
			}
			notBefore[name] = time.Now().Add(shedEvery)
		}
	}
}

// fasterHeir returns the voter that should lead a group instead of this node, whose disk takes so long for a write. It returns ""
// if that would not help.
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
