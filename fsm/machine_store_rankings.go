package fsm

import (
	"math"
	"strings"

	"phonond/fsm/internal/cowtree"
	"phonond/fsm/internal/dict"
)

// rankings holds sorted indexes and counts of the locks and resources of a database. With them, a command can list the
// oldest locks or the most referenced resources without scanning all keys. They are derived from the keys, so snapshots
// omit them.
type rankings struct {
	locks     *cowtree.Sorted[ranked] // by the time of the oldest grant: see lockRank
	resources *cowtree.Sorted[ranked] // by the negated number of references
	records   recordRankings

	heldLocks, references int
}

// ranked is an entry of a ranking, which is sorted by rank and then by name. clients summarizes who uses the named
// lock, resource or session, so that a search for one client can skip most entries.
type ranked struct {
	rank    int64
	name    string
	clients nameSet // not part of the order
}

func newRanking() *cowtree.Sorted[ranked] {
	return cowtree.NewSorted(ranked.before)
}

func (a ranked) before(b ranked) bool {
	if a.rank != b.rank {
		return a.rank < b.rank
	}
	return a.name < b.name
}

// The ranks of locks without a grant time.
const (
	rankAgeUnknown = math.MaxInt64 - 1
	rankNotHeld    = math.MaxInt64 // kept for its lock delay, or a permanent semaphore
)

func newRankings(h dict.Hasher) rankings {
	return rankings{locks: newRanking(), resources: newRanking(), records: newRecordRankings(h)}
}

func (r rankings) clone() rankings {
	r.locks = r.locks.Copy()
	r.resources = r.resources.Copy()
	r.records = r.records.clone()
	return r
}

// replace updates the rankings after a key's record has changed from old to e. A nil record means that there is no
// such key. The elements of old may have been edited in place, so only its length is read, unless it has a
// [letterIndex].
func (r *rankings) replace(key string, old, e *record) {
	if was, is := lockRank(key, old), lockRank(key, e); was != 0 || is != 0 {
		if was != 0 && was != is {
			r.locks.Delete(ranked{rank: was, name: key})
		}
		if is != 0 {
			r.locks.Set(ranked{rank: is, name: key, clients: e.holderNames()})
		}
		r.heldLocks += countHeld(is) - countHeld(was)
	}
	if name, ok := resourceOfNodelist(key); ok {
		r.replaceResource(string(name), objectLen(old), e)
		r.records.replaceTimer(string(name), old, e)
	} else if strings.HasSuffix(key, completionsSuffix) && strings.HasPrefix(key, phononPrefix) {
		r.records.replaceBacklog(string(resourceOf(key, completionsSuffix)), old, e)
	} else if name, ok := aggregatorOfRefusal(key); ok {
		rerank(r.records.refusals, name, 0, old != nil, 0, e != nil)
	}
}

// lockRank returns the cluster clock time of a lock's oldest grant, one of the ranks above, or 0 if e is not a lock
// that LOCK.LIST shows.
func lockRank(key string, e *record) int64 {
	var since int64
	switch {
	case e == nil || !e.IsString() || !e.isLock(key):
		return 0
	case e.lock() != nil && e.lock().holders.Len() == 0:
		return rankNotHeld
	case e.lock() != nil:
		since = e.lock().holders.First().Since
	case e.StrLen() > maxMeta:
		return 0
	case e.plain() != nil:
		since = e.plain().since
	}
	if since == 0 {
		return rankAgeUnknown
	}
	return since
}

func countHeld(rank int64) int {
	if rank == 0 || rank == rankNotHeld {
		return 0
	}
	return 1
}

// objectLen returns the number of elements of a record, or -1 if it is missing or a string.
func objectLen(e *record) int {
	if e == nil || e.IsString() {
		return -1
	}
	return e.Object().Len()
}

// replaceResource ranks a resource whose node list, the hash of its references, has changed to e. was is the previous
// number of references, or -1 if there was no node list.
func (r *rankings) replaceResource(name string, was int, e *record) {
	is := objectLen(e)
	if was >= 0 && was != is {
		r.resources.Delete(ranked{rank: -int64(was), name: name})
	}
	if is >= 0 {
		r.resources.Set(ranked{rank: -int64(is), name: name, clients: e.holderNames()})
	}
	r.references += max(is, 0) - max(was, 0)
}

// sessionRankings orders a group's sessions, like [rankings].
type sessionRankings struct {
	own   *cowtree.Sorted[ranked] // the sessions whose home is this group, oldest first
	lossy *cowtree.Sorted[ranked] // the sub-sessions that have lost a grant
}

func (r sessionRankings) clone() sessionRankings {
	return sessionRankings{own: r.own.Copy(), lossy: r.lossy.Copy()}
}

// rankSession adds a session to the rankings, or removes it.
func (m *machine) rankSession(s *sessionState, open bool) {
	ranking := m.sessionRankings.own
	if SessionGroup(s.id) != m.cfg.Group {
		ranking = m.sessionRankings.lossy
		open = open && s.losses > 0
	}
	entry := ranked{rank: s.opened, name: s.id, clients: nameSetOf(s.id) | nameSetOf(s.name) | senderNames(s.client)}
	if open {
		ranking.Set(entry)
	} else {
		ranking.Delete(entry)
	}
}
