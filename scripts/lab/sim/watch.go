package sim

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group"
	"phonond/scripts/harness/clustertest"
	"phonond/scripts/lab/history/suite"
)

// pollEvery is how often the state of the replicas is read, in virtual time.
const pollEvery = 50 * time.Millisecond

// watch checks invariants that hold at every moment, whatever clients see.
type watch struct {
	now   func() time.Duration
	found suite.Violations

	mu     sync.Mutex
	ahead  time.Duration // how far the time of day of groups may be ahead
	groups map[life]*groupWatch
	lives  lives
}

// groupWatch is what watch knows about a group.
type groupWatch struct {
	safety    *suite.RaftSafety
	logs      map[position]uint64 // a hash of each entry that was ever stored
	applied   uint64              // the highest index that any replica has applied
	committed map[uint64]position // the committed entries up to applied, by index
	ahead     *time.Duration      // how far its time of day was ahead when it was last seen; nil before
	since     map[uint64]uint64   // a term in which each of them was known to be committed
	// The others are by the names of replicas.
	stored map[string]map[uint64]position // the entries on its disk, by index
	votes  map[string]ballot              // its last vote
	terms  map[string]uint64
	kept   map[string]uint64 // the last entry in a snapshot
}

// position identifies an entry. Two entries with the same index and term must be equal, which Raft
// calls log matching.
type position struct{ index, term uint64 }

// ballot is a vote.
type ballot struct {
	term      uint64
	candidate string
}

func newWatch() *watch { return &watch{groups: map[life]*groupWatch{}, lives: newLives()} }

// group returns what is known about the group of a replica.
func (w *watch) group(name, replica string) *groupWatch {
	at := w.lives.of(name, replica)
	g := w.groups[at]
	if g == nil {
		g = &groupWatch{
			safety: suite.NewRaftSafety(w.violation), logs: map[position]uint64{},
			committed: map[uint64]position{}, since: map[uint64]uint64{}, stored: map[string]map[uint64]position{}, votes: map[string]ballot{}, terms: map[string]uint64{}, kept: map[string]uint64{},
		}
		w.groups[at] = g
	}
	return g
}

// violation records a violation with its time. The caller may hold mu.
func (w *watch) violation(format string, args ...any) {
	w.found.Add("after %v: %s", w.now().Round(time.Millisecond), fmt.Sprintf(format, args...))
}

// poll reads the state of all replicas until stop is closed.
func (w *watch) poll(c *clustertest.Cluster, stop <-chan struct{}) {
	for {
		for _, name := range c.Names() {
			if n := c.Node(name); n != nil {
				for _, s := range n.Statuses() {
					w.status(name, s)
					if at, ok := n.Time(s.Group); ok {
						w.time(s, time.Until(at))
					}
				}
			}
		}
		select {
		case <-stop:
			return
		case <-time.After(pollEvery):
		}
	}
}

// maxFast is how far the time of day of a group may be ahead. The clocks on which the nodes agree differ a little, and so
// do those by which the nodes compare them.
const maxFast = 2 * time.Second

// allowAhead allows the time of day of groups to be ahead, because most clocks are.
func (w *watch) allowAhead(by time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ahead = by
}

// time checks that no wrong clock has set the time of day of a group ahead. Two wrong clocks hardly ever agree by chance. The
// first time of a group is not checked: if it begins while all clocks are wrong, nobody knows a better one. Nor is that of a leader
// that does not know the latest entries: another one has set the time right.
func (w *watch) time(s group.Status, ahead time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.group(s.Group, s.Replica)
	if s.Applied < g.applied {
		return
	}
	if g.ahead != nil && ahead > max(*g.ahead, w.ahead)+maxFast {
		w.violation("group %s: the time of day is %v ahead under leader %s, and was %v ahead before", s.Group, ahead, s.Leader, *g.ahead)
	}
	g.ahead = &ahead
}

// status compares the state of a replica with what is known.
func (w *watch) status(node string, s group.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.group(s.Group, s.Replica)
	g.safety.Digest(s.Group, node, s.Applied, strconv.FormatUint(s.Digest, 16))
	if s.Serving && g.safety.Leader(s.Group, node, s.Term) && slices.Contains(w.lives.apart, node) {
		w.lives.led = w.now()
	}
	for ; g.applied < s.Applied; g.applied++ {
		if at, ok := g.stored[s.Replica][g.applied+1]; ok {
			g.committed[g.applied+1], g.since[g.applied+1] = at, s.Term
		}
	}
}

// disk returns the observer of one node's disk.
func (w *watch) disk(node string) diskWatch { return diskWatch{w, node} }

// diskWatch is notified when something was written durably to a disk.
type diskWatch struct {
	*watch
	node string
}

// replica returns what is known about the group of a directory, and the name of the replica in it.
func (d diskWatch) replica(dir string) (g *groupWatch, name string) {
	group, number, _ := strings.Cut(dir, "#")
	name = d.node
	if number != "" {
		name += "#" + number
	}
	return d.group(group, name), name
}

// LogsStored is called when entries were written to the disk.
func (d diskWatch) LogsStored(name string, logs []*raft.Log) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	if g.stored[replica] == nil {
		g.stored[replica] = map[uint64]position{}
	}
	for _, l := range logs {
		at := position{l.Index, l.Term}
		h := fnv.New64a()
		h.Write([]byte{byte(l.Type)})
		h.Write(l.Data)
		sum := h.Sum64()
		if known, ok := g.logs[at]; ok && known != sum {
			d.violation("group %s: replica %s stores another entry %d of term %d than another: two leaders in one term", name, replica, l.Index, l.Term)
		}
		g.logs[at], g.stored[replica][l.Index] = sum, at
	}
}

// VoteStored is called when a vote was written to the disk.
func (d diskWatch) VoteStored(name string, term uint64, candidate []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	now := ballot{term, string(candidate)}
	if last := g.votes[replica]; term < last.term || term == last.term && now != last {
		d.violation("group %s: replica %s votes for %s in term %d, after %s in term %d", name, replica, now.candidate, term, last.candidate, last.term)
	}
	g.votes[replica] = now
}

// LogsDeleted is called when entries were deleted from the disk: the oldest ones, which a snapshot
// covers, or the newest ones, which another leader does not have. The leader of an earlier term may
// still replace committed entries on a replica that does not know the later term. That replica was
// not part of the majority that has committed them.
func (d diskWatch) LogsDeleted(name string, from, to uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	stored := g.stored[replica]
	for index := range stored {
		if index < from || index > to {
			continue
		}
		if at, ok := g.committed[index]; ok && at == stored[index] && index > g.kept[replica] && g.terms[replica] >= g.since[index] {
			d.violation("group %s: replica %s takes entry %d of term %d back, which was committed and is in no snapshot", name, replica, index, at.term)
		}
		delete(stored, index)
	}
}

// TermStored is called when a term was written to the disk.
func (d diskWatch) TermStored(name string, term uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	if last := g.terms[replica]; term < last {
		d.violation("group %s: replica %s goes back from term %d to %d", name, replica, last, term)
	}
	g.terms[replica] = term
}

// SnapshotStored is called when a snapshot is complete.
func (d diskWatch) SnapshotStored(name string, index, term uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g, replica := d.replica(name)
	g.kept[replica] = max(g.kept[replica], index)
	if was, ok := g.committed[index]; ok && was.term != term {
		d.violation("group %s: replica %s keeps a snapshot of entry %d of term %d, where one of term %d was committed", name, replica, index, term, was.term)
	}
}
