package sim

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/cluster/test/clustertest"
	"phonond/fsm"
	"phonond/scripts/lab/history/suite"
)

// pollInterval is how often the groups' wall times are inspected, in virtual time.
const pollInterval = 250 * time.Millisecond

// monitor checks invariants of replicas and disks that must hold at all times.
type monitor struct {
	now          func() time.Duration
	report       func(violation string) // ends the run
	reconfigured tasks.Broadcast        // signalled by each new configuration entry
	latestConfig atomic.Pointer[raft.Configuration]
	repairs      repairMonitor
	triggers     triggers

	mu          sync.Mutex
	ahead       time.Duration // how far a group's wall time may be ahead of the true time
	groups      map[generation]*groupState
	generations generations
}

// groupState is what the monitor has observed of a Raft group between two forced recoveries.
type groupState struct {
	safety    *suite.RaftSafety
	logs      map[position]uint64             // a hash of each entry that was ever stored
	previous  map[position]uint64             // the term of the entry before each
	configs   map[position]raft.Configuration // the last committed configuration, and all later ones
	replaced  []replacedConfig
	applied   uint64              // the highest index that any replica has applied
	committed map[uint64]position // the committed entries up to applied, by index
	ahead     *time.Duration      // how far the group's wall time was ahead when last seen, or nil
	since     map[uint64]uint64   // by index, a term in which the entry was known to be committed
	heir      string              // the replica from which a recovery without a loss has restarted the group
	// The remaining fields are keyed by replica name.
	stored      map[string]map[uint64]position // the entries on each replica's disk, by index
	votes       map[string]ballot              // each replica's last vote
	terms       map[string]uint64
	lost        map[string]bool   // the replica's disk was replaced
	snapshotted map[string]uint64 // the last index covered by each replica's snapshot
}

// replacedConfig is a configuration that a later one has replaced.
type replacedConfig struct {
	raft.Configuration
	at time.Duration
}

// position identifies a log entry. Entries with the same index and term must be equal (Raft's Log Matching
// property).
type position struct{ index, term uint64 }

// ballot is a replica's vote in a term.
type ballot struct {
	term      uint64
	candidate string
}

func newMonitor(repairAfter time.Duration) *monitor {
	w := &monitor{groups: map[generation]*groupState{}, generations: newGenerations()}
	w.repairs = repairMonitor{
		after:     repairAfter,
		violation: w.violation,
		heard:     map[string]time.Time{},
		overdue:   map[string]time.Time{},
	}
	return w
}

// group returns the observations of a replica's group, which are kept separately for each forced recovery.
func (w *monitor) group(name, replica string) *groupState {
	at := w.generations.of(name, replica)
	g := w.groups[at]
	if g == nil {
		g = &groupState{
			safety:      suite.NewRaftSafety(w.violation),
			logs:        map[position]uint64{},
			previous:    map[position]uint64{},
			configs:     map[position]raft.Configuration{},
			lost:        map[string]bool{},
			committed:   map[uint64]position{},
			since:       map[uint64]uint64{},
			stored:      map[string]map[uint64]position{},
			votes:       map[string]ballot{},
			terms:       map[string]uint64{},
			snapshotted: map[string]uint64{},
		}
		w.groups[at] = g
	}
	return g
}

// violation ends the run. The caller may hold mu.
func (w *monitor) violation(format string, args ...any) {
	w.report(fmt.Sprintf("after %v: %s", w.now().Round(time.Millisecond), fmt.Sprintf(format, args...)))
}

// poll inspects all replicas until stop is closed.
func (w *monitor) poll(c *clustertest.Cluster, stop <-chan struct{}) {
	for {
		for _, name := range c.Names() {
			if n := c.Node(name); n != nil {
				for _, s := range n.Statuses() {
					w.repairs.observe(s)
					if at, ok := n.Time(s.Group); ok {
						w.checkWallTime(s, time.Until(at))
					}
				}
			}
		}
		select {
		case <-stop:
			return
		case <-time.After(pollInterval):
		}
	}
}

// maxWallSkew is how far a group's wall time may be ahead of the true time. It allows for small differences
// among the nodes' clocks, and for measurement error.
const maxWallSkew = 2 * time.Second

// allowAhead tolerates a group wall time that is ahead by the given offset, for when most nodes' clocks are.
func (w *monitor) allowAhead(by time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ahead = by
}

// checkWallTime checks that no faulty clock has pushed a group's wall time ahead; two faulty clocks hardly ever
// agree by chance. The first observation is exempt, because all clocks may have been wrong when the group
// started. So is a leader with a stale log, whose successor may have corrected the time.
func (w *monitor) checkWallTime(s status.Status, ahead time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.group(s.Group, s.Replica)
	if s.Applied < g.applied {
		return
	}
	if g.ahead != nil && ahead > max(*g.ahead, w.ahead)+maxWallSkew {
		w.violation("group %s: wall time is %v ahead under leader %s, up from %v", s.Group, ahead, s.Leader, *g.ahead)
	}
	g.ahead = &ahead
}

// applied checks State Machine Safety and Election Safety after a replica in the given term has applied an entry.
func (w *monitor) applied(name, replica string, m fsm.Position, term uint64, leads bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.group(name, replica)
	g.safety.Digest(name, replica, m.Index(), strconv.FormatUint(m.Digest(), 16))
	if leads && g.safety.Leader(name, replica, term) && slices.Contains(w.generations.lost, placement.ReplicaNode(replica)) {
		w.generations.lastElection = w.now()
	}
	if leads && g.stored[replica][m.Index()].term != term && w.generations.current[name] == 0 {
		w.violation("group %s: leader %s applied entry %d, which is not on its disk", name, replica, m.Index())
	}
	w.checkHeir(name, g, position{index: m.Index(), term: m.Term()})
	for ; g.applied < m.Index(); g.applied++ {
		if at, ok := g.stored[replica][g.applied+1]; ok {
			g.committed[at.index], g.since[at.index] = at, term
		}
	}
}

// diskLost records that the replicas of a node are gone for good.
func (w *monitor) diskLost(node string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.groups {
		for replica := range g.stored {
			g.lost[replica] = g.lost[replica] || placement.ReplicaNode(replica) == node
		}
	}
}

// hasQuorums reports whether every configuration that may be in force has a quorum without the given nodes,
// except in the abandoned groups.
func (w *monitor) hasQuorums(without, abandoned []string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for at, g := range w.groups {
		if at.number < w.generations.current[at.group] || slices.Contains(abandoned, at.group) {
			continue
		} else if len(g.configs) == 0 { // a recovered group starts from a snapshot
			return false
		}
		for _, c := range g.configs {
			if !isQuorum(c, func(id string) bool {
				return g.stored[id] != nil && !g.lost[id] && !slices.Contains(without, placement.ReplicaNode(id))
			}) {
				return false
			}
		}
	}
	return true
}

// maxRound is the longest time from the start of a ReadIndex round to the reads that it confirms, apart from pauses.
const maxRound = 5 * time.Second

// mayBeQuorum reports whether the voters that agree are a quorum in a configuration that a leader may just have used.
func (w *monitor) mayBeQuorum(group, leader string, agrees func(voter string) bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.group(group, leader)
	configs := slices.Collect(maps.Values(g.configs))
	for _, old := range g.replaced {
		if old.at+maxRound > w.now() {
			configs = append(configs, old.Configuration)
		}
	}
	// A recovered group starts from a snapshot, with one voter.
	alone := len(g.replaced) == 0 && w.generations.current[group] > 0
	return alone || slices.ContainsFunc(configs, func(c raft.Configuration) bool { return isQuorum(c, agrees) })
}

// isQuorum reports whether ok holds for a majority of the voters of c.
func isQuorum(c raft.Configuration, ok func(replica string) bool) bool {
	voters := slices.DeleteFunc(slices.Clone(c.Servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
	return len(voters) < 2*len(slices.DeleteFunc(voters, func(s raft.Server) bool { return !ok(string(s.ID)) }))
}

// disk returns the observer for a node's disk.
func (w *monitor) disk(node string) diskMonitor { return diskMonitor{monitor: w, node: node} }

// diskMonitor is a [simdisk.Observer] that checks the durable writes of one node.
type diskMonitor struct {
	*monitor
	node string
}

// replica returns the group state and the replica name for a storage directory.
func (d diskMonitor) replica(dir string) (g *groupState, name string) {
	group, number, _ := strings.Cut(dir, "#")
	name = d.node
	if number != "" {
		name += "#" + number
	}
	return d.group(group, name), name
}

// LogsStored checks Log Matching and Leader Completeness. If all copies of an entry are equal and follow entries of
// the same term, then by induction the logs are equal up to it.
func (d diskMonitor) LogsStored(name string, logs []*raft.Log) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	if g.stored[replica] == nil {
		g.stored[replica] = map[uint64]position{}
	}
	for _, l := range logs {
		at := position{index: l.Index, term: l.Term}
		h := fnv.New64a()
		h.Write([]byte{byte(l.Type)})
		h.Write(l.Data)
		sum := h.Sum64()
		if known, ok := g.logs[at]; ok && known != sum {
			d.violation("group %s: replica %s stored a different entry at index %d, term %d than another replica: Log Matching violated",
				name, replica, l.Index, l.Term)
		}
		if term := g.terms[replica]; 0 < term && term < l.Term && d.generations.lost == nil {
			d.violation("group %s: replica %s stored entry %d of term %d while in term %d, so it is not from that term's leader",
				name, replica, l.Index, l.Term, term)
		}
		if before, ok := g.stored[replica][l.Index-1]; ok && l.Index-1 > g.snapshotted[replica] {
			if term, ok := g.previous[at]; ok && term != before.term {
				d.violation("group %s: entry %d of term %d follows one of term %d on replica %s, and of term %d on another: Log Matching violated",
					name, l.Index, l.Term, before.term, replica, term)
			}
			g.previous[at] = before.term
		}
		if committed, ok := g.committed[l.Index]; ok && committed != at && l.Term >= g.since[l.Index] {
			d.violation("group %s: replica %s stored entry %d of term %d, but one of term %d was committed: Leader Completeness violated",
				name, replica, l.Index, l.Term, committed.term)
		}
		if _, known := g.logs[at]; !known && l.Type == raft.LogConfiguration {
			next := raft.DecodeConfiguration(l.Data)
			if len(g.configs) > 0 {
				last := slices.MaxFunc(slices.Collect(maps.Keys(g.configs)), func(a, b position) int {
					return cmp.Or(cmp.Compare(a.term, b.term), cmp.Compare(a.index, b.index))
				})
				d.repairs.reconfigured(name, g.configs[last], next)
			}
			g.configs[at] = next
			d.latestConfig.Store(new(g.configs[at]))
			d.reconfigured.Signal()
			d.triggers.fire(configurationStored, d.node)
		}
		g.logs[at], g.stored[replica][l.Index] = sum, at
		holds := func(id string) bool { return g.stored[id][at.index] == at && g.terms[id] <= at.term }
		if isQuorum(g.configs[at], holds) { // the configuration is committed
			for old, config := range g.configs {
				if old.index < at.index {
					g.replaced = append(g.replaced, replacedConfig{Configuration: config, at: d.now()})
					delete(g.configs, old)
				}
			}
		}
	}
}

// VoteStored checks that a replica votes for at most one candidate per term, and never in an earlier term.
func (d diskMonitor) VoteStored(name string, term uint64, candidate []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	now := ballot{term: term, candidate: string(candidate)}
	if last := g.votes[replica]; term < last.term || term == last.term && now != last {
		d.violation("group %s: replica %s voted for %s in term %d after voting for %s in term %d",
			name, replica, now.candidate, term, last.candidate, last.term)
	}
	g.votes[replica] = now
}

// LogsDeleted checks that a replica deletes a committed entry only if a snapshot covers it. There is one
// exception: a leader of an earlier term may overwrite the entry on a replica that has not seen the later term,
// because that replica was not in the quorum that committed it.
func (d diskMonitor) LogsDeleted(name string, from, to uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	stored := g.stored[replica]
	for index := range stored {
		if index < from || index > to {
			continue
		}
		if at, ok := g.committed[index]; ok && at == stored[index] && index > g.snapshotted[replica] && g.terms[replica] >= g.since[index] {
			d.violation("group %s: replica %s deleted committed entry %d of term %d, which no snapshot covers",
				name, replica, index, at.term)
		}
		delete(stored, index)
	}
}

// TermStored checks that a replica's term never decreases.
func (d diskMonitor) TermStored(name string, term uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	if last := g.terms[replica]; term < last {
		d.violation("group %s: replica %s regressed from term %d to %d", name, replica, last, term)
	}
	g.terms[replica] = term
}

// SnapshotStored checks that a snapshot ends with the entry that was committed at its index.
func (d diskMonitor) SnapshotStored(name string, index, term uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	if index > g.snapshotted[replica] && g.stored[replica][index].term != term { // it comes from the leader
		d.triggers.fire(snapshotInstalled, d.node)
	}
	g.snapshotted[replica] = max(g.snapshotted[replica], index)
	if was, ok := g.committed[index]; ok && was.term != term {
		d.violation("group %s: replica %s stored a snapshot at index %d, term %d, but the committed entry has term %d",
			name, replica, index, term, was.term)
	}
}
