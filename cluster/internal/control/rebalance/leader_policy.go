package rebalance

import (
	"slices"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
)

// transferBackoff is the delay between attempts to give up leadership. Each attempt blocks writes.
const transferBackoff = 10 * time.Second

// TransferIfUnfit transfers leadership to voters with more free space while the local disk is low or full. A
// node in a witness (vote-only) region always transfers: it may be elected after a leader fails, but may be
// small and far from all clients.
func (l *Leader) TransferIfUnfit() {
	notBefore := map[string]time.Time{}
	for l.Tasks.Pause(checkInterval, false) {
		level := l.Disk.Space().Level
		witness := slices.Contains(l.State.Load().Witnesses, l.Region)
		if level == status.SpaceOK && !witness {
			continue
		}
		for name, g := range l.Groups.All() {
			if !g.IsLeader() || time.Now().Before(notBefore[name]) {
				continue
			}
			// Levels go from best to worst. The target's must be better than this node's, or SpaceOK if that is too.
			target, err := l.pickTarget(g, l.State.Load().Group(name).Leaders, max(level, status.SpaceLow)-1)
			if err != nil {
				continue
			}
			l.Log.Warn("transferring leadership because this node is a witness or low on disk space",
				"group", name, "to", target, "disk", level, "witness", witness)
			l.transferTo(g, target)
			notBefore[name] = time.Now().Add(transferBackoff)
		}
	}
}

const (
	// maxDiskWait is how long a leader's slow disk may delay clients before leadership moves to a voter with a
	// clearly faster disk.
	maxDiskWait = 3 * time.Second
	// slowDiskPenalty is how long a disk stays marked as slow, so that an intermittently slow disk does not
	// make leadership flap.
	slowDiskPenalty = 10 * time.Minute
	// slowerThanRemote is the disk write latency above which even a leader in another region would be faster.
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

// TransferIfDiskSlow transfers leadership away while this node's disk keeps clients waiting, until the node stops.
func (l *Leader) TransferIfDiskSlow() {
	notBefore := map[string]time.Time{}
	// The transfer itself takes several slow writes, so it must not also wait for the next check.
	for hurry := false; l.Tasks.Pause(checkInterval, hurry); {
		hurry = false
		if l.Disk.Writes.Slow() && l.Slow.mark() {
			l.Log.Warn("this node's disk is too slow for any group to depend on")
		}
		for name, g := range l.Groups.All() {
			waited, write := g.DiskWait()
			if write < storage.SlowWrite {
				continue
			}
			hurry = hurry || g.IsLeader()
			delaysClients := g.IsLeader() && waited >= maxDiskWait
			if !delaysClients && !l.Slow.Recently() {
				continue
			}
			if l.Slow.mark() {
				l.Log.Warn("this node's disk is slow and is delaying clients",
					"group", name, "write", write, "waited", waited)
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
	candidates := l.fasterLeaders(name, write, others)
	target, _ := l.pickTarget(g, candidates, status.SpaceOK)
	return target
}

// fasterLeaders returns the nodes that would serve a group's clients faster, given the write latencies of this node and
// of the other voters.
func (l *Leader) fasterLeaders(name string, write time.Duration, others map[string]time.Duration) (list []string) {
	faster := storage.FasterVoters(write, others)
	state := l.State.Load()
	for _, id := range state.Group(name).Leaders {
		node := state.Node(id)
		if node == nil || !faster[id] {
			continue
		}
		if node.Region == l.Region || write >= slowerThanRemote {
			list = append(list, id)
		}
	}
	return list
}
