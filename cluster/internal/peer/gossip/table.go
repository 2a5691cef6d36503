package gossip

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"phonond/cluster/internal/tasks"
)

const (
	// maxMembers limits the nodes that are accepted. A typical cluster has a few dozen.
	maxMembers = 1024
	// maxConflicts is how many cases of two processes claiming one node ID are remembered.
	maxConflicts = 256
	// conflictMemory is how long a duplicate node ID is remembered after it was last observed, as a multiple of
	// Gossip.conflictDelay. It must be long, because the duplicate is observed only when one of the two
	// processes happens to exchange state with this node.
	conflictMemory = 10
	// forgetAfter is how long a dead node is listed and contacted. After that, it must rejoin on its own.
	forgetAfter = 72 * time.Hour
)

// Conflict means that two processes claim to be the same node.
type Conflict struct {
	ID    string
	Addrs [2]string // the gossip addresses of the two processes
	// Incarnation is the lower of the two processes' incarnations.
	Incarnation uint64
}

// table records the members that memberlist reports. memberlist calls its methods while it holds locks:
// they must not block, and must not call memberlist.
type table struct {
	meta   []byte        // this node's encoded metadata; set before memberlist starts
	signal chan struct{} // signalled when there is a change to report

	mu        sync.Mutex
	live      map[string]Member      // the members that memberlist considers alive, by their names in memberlist
	known     map[string]knownMember // each node's newest known incarnation, by node ID
	conflicts map[Conflict]span
}

// knownMember is a node's newest known incarnation.
type knownMember struct {
	Member
	seen time.Time // when the node was last alive; zero if it is alive now
}

// span has the times when a duplicate node ID was first and last noticed.
type span struct{ first, last time.Time }

func newTable() *table {
	return &table{
		signal:    make(chan struct{}, 1),
		live:      make(map[string]Member),
		known:     make(map[string]knownMember),
		conflicts: make(map[Conflict]span),
	}
}

// members returns all known members, sorted by id.
func (t *table) members() []Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	members := make([]Member, 0, len(t.known))
	for _, k := range t.known {
		m := k.Member
		_, m.Alive = t.live[m.name()]
		members = append(members, m)
	}
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return members
}

// liveAddrs returns the gossip addresses of all live members.
func (t *table) liveAddrs() map[string]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	addrs := make(map[string]bool, len(t.live))
	for _, m := range t.live {
		addrs[m.GossipAddr] = true
	}
	return addrs
}

// addrOf returns the gossip address of a member, or "" if it is not alive.
func (t *table) addrOf(m Member) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.live[m.name()].GossipAddr
}

// prune forgets nodes that have been dead for longer than forgetAfter. It returns the conflicts that have
// persisted for at least conflictDelay.
func (t *table) prune(now time.Time, conflictDelay time.Duration) []Conflict {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, k := range t.known {
		if _, alive := t.live[k.name()]; !alive && now.Sub(k.seen) > forgetAfter {
			delete(t.known, id)
		}
	}
	// memberlist knows each incarnation (start) of a node under a different name, so it sees no conflict if two of them
	// are alive at once. That is normal just after a restart, but if it lasts, two processes share the ID.
	for _, m := range t.live {
		best := t.known[m.ID].Member
		if _, alive := t.live[best.name()]; alive && best.Incarnation > m.Incarnation {
			t.noteConflict(Conflict{ID: m.ID, Addrs: [2]string{best.GossipAddr, m.GossipAddr}, Incarnation: m.Incarnation}, now)
		}
	}
	var lasting []Conflict
	for c, s := range t.conflicts {
		switch {
		case now.Sub(s.last) > conflictMemory*conflictDelay:
			delete(t.conflicts, c)
		case s.last.Sub(s.first) >= conflictDelay:
			lasting = append(lasting, c)
		}
	}
	slices.SortFunc(lasting, func(a, b Conflict) int { return cmp.Compare(a.ID, b.ID) })
	return lasting
}

func (t *table) noteConflict(c Conflict, now time.Time) {
	if c.Addrs[0] == c.Addrs[1] {
		return // a restart, as far as gossip can tell
	}
	s, ok := t.conflicts[c]
	if !ok {
		if len(t.conflicts) == maxConflicts {
			return
		}
		s.first = now
	}
	s.last = now
	t.conflicts[c] = s
}

// NotifyAlive returns an error if memberlist must ignore a node.
func (t *table) NotifyAlive(n *memberlist.Node) error {
	m, err := fromNode(n)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.known[m.ID]; !ok && len(t.known) >= maxMembers {
		return fmt.Errorf("gossip: member limit of %d reached", maxMembers)
	}
	return nil
}

func (t *table) NotifyJoin(n *memberlist.Node)   { t.observe(n) }
func (t *table) NotifyUpdate(n *memberlist.Node) { t.observe(n) }

func (t *table) observe(n *memberlist.Node) {
	m, err := fromNode(n)
	if err != nil {
		return // skip invalid metadata; NotifyAlive rejects such nodes
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.live[n.Name] = m
	if k, ok := t.known[m.ID]; !ok || m.Incarnation >= k.Incarnation {
		t.known[m.ID] = knownMember{Member: m}
	}
	tasks.Wake(t.signal)
}

func (t *table) NotifyLeave(n *memberlist.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.live, n.Name)
	if m, err := fromNode(n); err == nil {
		if k, ok := t.known[m.ID]; ok && k.Incarnation == m.Incarnation {
			k.seen = time.Now()
			t.known[m.ID] = k
		}
	}
	tasks.Wake(t.signal)
}

// NotifyConflict is called if two addresses claim one name, which means that two processes have the
// same id and incarnation.
func (t *table) NotifyConflict(existing, other *memberlist.Node) {
	m, err := fromNode(existing)
	if err != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.noteConflict(Conflict{ID: m.ID, Addrs: [2]string{existing.Address(), other.Address()}, Incarnation: m.Incarnation}, time.Now())
}

// NodeMeta returns this node's metadata, whose size encodeMeta has already checked.
func (t *table) NodeMeta(int) []byte { return t.meta }

// The rest of memberlist.Delegate is not needed, because gossip carries only data about members.
func (*table) NotifyMsg([]byte)                {}
func (*table) GetBroadcasts(int, int) [][]byte { return nil }
func (*table) LocalState(bool) []byte          { return nil }
func (*table) MergeRemoteState([]byte, bool)   {}
