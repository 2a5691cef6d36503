package fsm

import (
	"math"

	"phonond/fsm/internal/cowtree"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/object"
)

// recordRankings orders and counts the resources that have unstored records. Entries are named after the resource.
//
// A record holds the merged updates of a resource. When its generation ends, it is queued as a completion until a
// worker stores it in the application's database, or it fails for good and becomes a dead letter. A completion is
// tracked if it has a [job], which holds its times and failed attempts. The age of an untracked one is unknown.
type recordRankings struct {
	backlogs *dict.Dict[backlog]
	timers   *cowtree.Sorted[ranked] // resources with a timer, by the cluster clock time of the first merge
	// unattended is like timers, for the aggregators whose open generation has begun, and that no worker stores.
	unattended *cowtree.Sorted[ranked]
	// The others rank a resource by a wall time in its oldest pending job.
	pending  *cowtree.Sorted[ranked] // by job.merged
	queued   *cowtree.Sorted[ranked] // by job.ended
	ready    *cowtree.Sorted[ranked] // like pending, but only if that completion can be claimed
	dead     *cowtree.Sorted[ranked] // resources with dead letters, by name
	refusals *cowtree.Sorted[ranked] // aggregators with a [refusalPart], by name

	readyIndex readyIndex // the entries of ready

	completions, deadLetters, failing, mismatched int
}

// rankUntracked is the rank of a record whose age is unknown.
const rankUntracked = math.MaxInt64

// backlog summarizes a phonon_R.completions hash. The rankings keep it, because the hash is edited in place.
type backlog struct {
	pending, dead  int          // numbers of completions and of dead letters
	merged, ended  int64        // times of the oldest pending [job], or rankUntracked
	ready, failing bool         // the oldest completion can be claimed; the oldest job has failed before
	mismatched     bool         // it is failing, and its last attempt was refused as a mismatch
	class          readyClass   // of the oldest completion, if that is ready
	letters        *letterIndex // nil unless [hasLetterIndex]
}

func newRecordRankings(h dict.Hasher) recordRankings {
	return recordRankings{
		backlogs:   dict.New(h, func(*dict.Item[backlog]) int64 { return 0 }),
		timers:     newRanking(),
		unattended: newRanking(),
		pending:    newRanking(),
		queued:     newRanking(),
		ready:      newRanking(),
		dead:       newRanking(),
		refusals:   newRanking(),
		readyIndex: newReadyIndex(),
	}
}

func (r recordRankings) clone() recordRankings {
	r.backlogs = r.backlogs.Clone()
	r.readyIndex = readyIndex{r.readyIndex.Copy()}
	r.timers = r.timers.Copy()
	r.unattended = r.unattended.Copy()
	r.pending = r.pending.Copy()
	r.queued = r.queued.Copy()
	r.ready = r.ready.Copy()
	r.dead = r.dead.Copy()
	r.refusals = r.refusals.Copy()
	return r
}

// replaceTimer updates the rankings after the node list of a resource has changed from old to e.
func (r *recordRankings) replaceTimer(name string, old, e *record) {
	rank := func(e *record) int64 {
		if e == nil || e.lock().timer() == nil {
			return 0
		}
		if since := e.lock().timer().Since; since != 0 {
			return since
		}
		return rankUntracked
	}
	was, is := rank(old), rank(e)
	rerank(r.timers, name, was, was != 0, is, is != 0)
	rerank(r.unattended, name, was, was != 0 && isUnattended(old), is, is != 0 && isUnattended(e))
}

// isUnattended reports whether a node list with a timer is that of an aggregator with rows, and without workers.
func isUnattended(nodelist *record) bool {
	l := nodelist.lock()
	return l.timer().Owner == aggregatorOwner && l.timer().Since != 0 && l.holders.Len() == 1
}

// rerank moves, adds or removes an entry. had and has tell whether it exists before and after.
func rerank(ranking *cowtree.Sorted[ranked], name string, was int64, had bool, is int64, has bool) {
	if had == has && was == is {
		return
	}
	if had {
		ranking.Delete(ranked{rank: was, name: name})
	}
	if has {
		ranking.Set(ranked{rank: is, name: name})
	}
}

// backlogOf summarizes e, the record of a key phonon_R.completions. e is nil if the key does not exist.
func backlogOf(e *record) (b backlog) {
	if e == nil || e.Kind() != object.KindHash {
		return b
	}
	h := e.Object().(object.Hash)
	b.dead = deadLetters(h)
	if e.lock() == nil || e.lock().mode != completions {
		return b
	}
	oldest, prefix := uint64(math.MaxUint64), ""
	eachQueued(h, func(n uint64, p string) bool {
		b.pending++
		if n <= oldest {
			oldest, prefix = n, p
		}
		return true
	})
	b.merged = rankUntracked
	b.ended = rankUntracked
	b.ready = b.pending > 0 && e.lock().abandoned()
	if b.ready {
		b.class = classOf(h, prefix)
	}
	j, tracked := jobOf(h, prefix)
	if !tracked && b.pending > 1 { // an untracked completion must not hide the age of the jobs that it holds up
		j, tracked = oldestJob(h)
	}
	if tracked && b.pending > 0 {
		b.merged = j.merged
		b.ended = j.ended
		b.failing = j.attempts > 0
		b.mismatched = b.failing && isMismatch(j.err)
	}
	return b
}

// oldestJob returns the job of the oldest pending completion that has one.
func oldestJob(h object.Hash) (j job, ok bool) {
	oldest, prefix := uint64(math.MaxUint64), ""
	eachQueued(h, func(n uint64, p string) bool {
		if n <= oldest && h.Has([]byte(p+jobSuffix)) {
			oldest, prefix = n, p
		}
		return true
	})
	return jobOf(h, prefix)
}

// replaceBacklog updates the rankings after the key phonon_R.completions has changed from old to e, which is nil if it
// was deleted.
func (r *recordRankings) replaceBacklog(name string, old, e *record) {
	was, is := backlog{}, backlogOf(e)
	if known := r.backlogs.Get([]byte(name)); known != nil {
		was = known.Val
	}
	is.letters = updateLetters(was.letters, old, e)
	switch {
	case is == was:
		return
	case is == backlog{}:
		r.backlogs.Drop(name)
	default:
		r.backlogs.Set(name, is)
	}
	rerank(r.pending, name, was.merged, was.pending > 0, is.merged, is.pending > 0)
	rerank(r.queued, name, was.ended, was.pending > 0, is.ended, is.pending > 0)
	rerank(r.ready, name, was.merged, was.ready, is.merged, is.ready)
	if was.ready {
		r.readyIndex.Delete(readyEntry{readyClass: was.class, name: name})
	}
	if is.ready {
		r.readyIndex.Set(readyEntry{readyClass: is.class, name: name, rank: is.merged})
	}
	rerank(r.dead, name, 0, was.dead > 0, 0, is.dead > 0)
	r.completions += is.pending - was.pending
	r.deadLetters += is.dead - was.dead
	if was.failing {
		r.failing--
	}
	if is.failing {
		r.failing++
	}
	if was.mismatched {
		r.mismatched--
	}
	if is.mismatched {
		r.mismatched++
	}
}

// count fills in the fields of s that describe records. now is the cluster clock, and now+offset the wall time.
func (r *recordRankings) count(s *Stats, now, offset int64) {
	age := func(ranking *cowtree.Sorted[ranked], now int64) int64 {
		if oldest, ok := ranking.Min(); ok && oldest.rank != rankUntracked {
			return max(now-oldest.rank, 0)
		}
		return 0
	}
	s.Completions = r.completions
	s.DeadLetters = r.deadLetters
	s.Failing, s.Mismatched = r.failing, r.mismatched
	for e := range r.refusals.Scan { // an aggregator whose record fails too counts once
		var b backlog
		if known := r.backlogs.Get([]byte(e.name)); known != nil {
			b = known.Val
		}
		if !b.failing {
			s.Failing++
		}
		if !b.mismatched {
			s.Mismatched++
		}
	}
	s.OldestRecord = max(age(r.timers, now), age(r.pending, now+offset))
	s.OldestUnattended = age(r.unattended, now)
	s.OldestCompletion = age(r.queued, now+offset)
}
