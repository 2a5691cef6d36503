package sim

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/system"
)

// markedWithin is how long after a node's long silence its mark may still be committed, because a fault can delay the
// entry.
const markedWithin = 30 * time.Second

// repairMonitor checks that no node is marked dead before the delay, and that no repair lowers a group's tolerance.
type repairMonitor struct {
	after     time.Duration // repair_after
	violation func(format string, args ...any)

	mu      sync.Mutex
	latest  *system.State
	leader  system.Version       // the recovery generation and the term of the latest leader of the system group
	heard   map[string]time.Time // when that leader, or an earlier one, last heard from each node
	overdue map[string]time.Time // when each node's silence last exceeded the delay
	victim  string               // the only node that is down, while only repairs change the groups

	migrating *system.State // the latest metadata that had a migration
}

func (w *repairMonitor) state() *system.State {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.latest
}

// migratedAfter reports whether the metadata has had a migration after a recovery ended a group's given generation.
func (w *repairMonitor) migratedAfter(group string, generation uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.migrating != nil && slices.ContainsFunc(w.migrating.Groups, func(g system.Group) bool {
		return g.Name == group && g.RecoveryGen > generation
	})
}

// expect announces that a node goes down while nothing else happens. "" ends that.
func (w *repairMonitor) expect(victim string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.victim = victim
}

// observe records the contacts of the system group's leader.
func (w *repairMonitor) observe(s status.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := system.Version{RecoveryGen: s.Epoch, Epoch: s.Term}
	now := time.Now()
	if s.Group != placement.System || !s.Serving || w.leader.After(at) {
		return
	}
	w.leader = at
	for _, p := range append(s.Peers, status.Peer{Node: s.Node}) {
		if now.Sub(w.heard[p.Node]) >= w.after-pollInterval && !w.heard[p.Node].IsZero() {
			w.overdue[p.Node] = now
		}
		if heard := now.Add(-max(p.Contact, 0)); p.Contact >= 0 && heard.After(w.heard[p.Node]) || w.heard[p.Node].IsZero() {
			w.heard[p.Node] = heard
		}
	}
}

// applied checks the metadata after a replica of the system group has applied an entry.
func (w *repairMonitor) applied(m fsm.State) {
	text := m.Read(metadata.Call("SYS.STATE")[0]).Str
	if text == "" {
		return
	}
	s, err := system.Decode(text)
	if err != nil {
		w.violation("%v", err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	old := w.latest
	if old != nil && !s.Version().After(old.Version()) {
		return
	}
	w.latest = s
	if s.Migration != nil {
		w.migrating = s
	}
	dead := metadata.DeadNodes(s)
	if old == nil || s.RecoveryGen() != old.RecoveryGen() {
		return
	}
	marked := slices.DeleteFunc(slices.Clone(dead), func(id string) bool {
		return slices.Contains(metadata.DeadNodes(old), id)
	})
	if len(marked) == 0 {
		return
	}
	if w.after == 0 || len(marked) > 1 || metadata.RepairSuspended(old) != "" || time.Since(w.overdue[marked[0]]) > markedWithin {
		w.violation("nodes %v were marked dead too early, with repair_after %v: %s", marked, w.after, old.Encode())
	}
	for i, g := range s.Groups {
		if was := old.Groups[i].Voters; toleranceWithout(g.Voters, dead...).Below(toleranceWithout(was, dead...)) {
			w.violation("the repair of group %s without %v lowers its tolerance: from %v to %v", g.Name, dead, was, g.Voters)
		}
	}
}

// reconfigured checks one membership change.
func (w *repairMonitor) reconfigured(name string, from, to raft.Configuration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	sameRole := func(a, b raft.Server) bool { return a.ID == b.ID && a.Suffrage == b.Suffrage }
	if w.victim == "" || slices.EqualFunc(from.Servers, to.Servers, sameRole) { // an announcement changes no member
		return
	}
	voters := func(c raft.Configuration) (nodes []string) {
		for _, s := range c.Servers {
			if s.Suffrage == raft.Voter {
				nodes = append(nodes, placement.ReplicaNode(string(s.ID)))
			}
		}
		return nodes
	}
	was, now := voters(from), voters(to)
	if !w.latest.Node(w.victim).Dead || toleranceWithout(now, w.victim).Below(toleranceWithout(was, w.victim)) {
		w.violation("while node %s is down, group %s changes its voters too early or for the worse: from %v to %v",
			w.victim, name, was, now)
	}
}

func toleranceWithout(voters []string, down ...string) placement.Tolerance {
	return placement.ToleranceOf(voters, func(node string) bool { return !slices.Contains(down, node) }, regionOf)
}

func regionOf(node string) string {
	region, _, _ := strings.Cut(node, "-")
	return region
}
