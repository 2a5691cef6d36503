package object

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"sort"
	"strings"

	"github.com/tidwall/btree"

	"phonond/fsm/internal/cowtree"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/packed"
)

// ZSet is the Redis sorted set type. Its members are indexed both by name and by score. A large set has a B-tree for
// each order. A small one is a single [packed.Pack], ordered by the hashes of the names. There, the first byte of each
// value, its tag, holds the member's rank by score. A pack that a command is editing is called a draft.
type ZSet struct{ Scores Elements[float64] }

// zsetData is what the handle of a sorted set refers to, unless it is a sealed pack.
//
// elementsData must be the first field, because [Elements] uses the same pointer as an *elementsData.
type zsetData struct {
	elementsData[float64]
	order *btree.BTreeG[Member] // nil unless the set is large
}

func (d *zsetData) zset() ZSet { return ZSet{d.elements()} }

func (z ZSet) data() *zsetData { return (*zsetData)(z.Scores.p) }

// Member is a member with its score. The score is never NaN or -0.
type Member struct {
	Score float64
	Name  string
}

func (a Member) before(b Member) bool {
	if a.Score != b.Score {
		return a.Score < b.Score
	}
	return a.Name < b.Name
}

func (a Member) compare(b Member) int {
	if a.Score != b.Score {
		return cmp.Compare(a.Score, b.Score)
	}
	return strings.Compare(a.Name, b.Name)
}

// ScoreOrder orders elements by score and then by name.
func ScoreOrder(a, b Element[float64]) int {
	return Member{Score: a.Value, Name: a.Name}.compare(Member{Score: b.Value, Name: b.Name})
}

// packScore encodes a score: a byte for the rank, then the score's bits, big-endian, without trailing zero bytes. The
// bits of a small integer thus take at most three bytes. The rank is 0 until [ZSet.rerank] or [ZSet.index] sets it.
func packScore(score float64) string {
	var b [9]byte
	n := math.Float64bits(score)
	binary.BigEndian.PutUint64(b[1:], n)
	return string(b[:len(b)-bits.TrailingZeros64(n)/8])
}

func unpackScore(s string) float64 {
	n := uint64(0)
	for i := 1; i < len(s); i++ {
		n = n<<8 | uint64(s[i])
	}
	return math.Float64frombits(n << (8 * uint(9-len(s))))
}

func packedMember(e packed.Entry) Member { return Member{Score: unpackScore(e.Value), Name: e.Name} }

func (z ZSet) Len() int { return z.Scores.Len() }

func (z ZSet) Exists() bool { return z.Scores.Exists() }

func NewZSet(h dict.Hasher) ZSet {
	return (&zsetData{elementsData: elementsData[float64]{dict: dict.Dict[float64]{Hasher: h}}}).zset()
}

// zsetOf builds a sorted set from scores, none of which may be NaN or -0. It takes over their data.
func zsetOf(scores elementsData[float64]) ZSet {
	z := (&zsetData{elementsData: scores}).zset()
	z.index()
	return z
}

// NewScores returns an empty dict for [ZSetOf].
func NewScores(h dict.Hasher) *dict.Dict[float64] { return newElementsDict[float64](h) }

// ZSetOf builds a sorted set from scores, none of which may be NaN or -0. They must not be used afterwards.
func ZSetOf(scores *dict.Dict[float64]) ZSet { return zsetOf(largeData(scores)) }

// index builds the order by score. Sorting and bulk loading is much faster than inserting one by one.
func (z ZSet) index() {
	d := z.data()
	if !d.large {
		p := d.draft.Peek()
		offsets := p.Offsets()
		slices.SortFunc(offsets[:p.Len()], func(a, b uint16) int {
			return packedMember(p.At(int(a))).compare(packedMember(p.At(int(b))))
		})
		for rank, start := range offsets[:p.Len()] {
			d.draft.SetTag(p.At(int(start)), rank)
		}
		return
	}
	members := make([]Member, 0, z.Len())
	for name, score := range d.dict.Each {
		members = append(members, Member{Score: score, Name: name})
	}
	slices.SortFunc(members, Member.compare)
	d.order = cowtree.New(Member.before)
	for _, m := range members {
		d.order.Load(m)
	}
}

// Edit returns a writable copy of the sorted set: see [Collection].
func (z ZSet) Edit(h dict.Hasher, take bool) ZSet {
	d := &zsetData{elementsData: z.Scores.editData(h, take)}
	if d.large {
		d.order = z.data().order
		if !take {
			d.order = cowtree.Edit(d.order)
		}
	}
	return d.zset()
}

func (z ZSet) FinishEdit(keep bool) {
	d := z.data()
	// The tree by score has no undo log of its own, so a rollback repeats in it each change that the dict undoes.
	d.dict.FinishEdit(keep, func(n *dict.Item[float64], restored bool) {
		if restored {
			d.order.Set(Member{Score: n.Val, Name: n.Key})
		} else {
			d.order.Delete(Member{Score: n.Val, Name: n.Key})
		}
	})
}

func (z ZSet) compact(limit int) handle {
	if small := z.Scores.repack(limit); small != z.Scores {
		z = zsetOf(*small.data())
	}
	h := z.Scores.compact(limit)
	if h.Large() && z.data().order == nil {
		z.index()
	}
	return h
}

func (z ZSet) Score(name []byte) (float64, bool) { return z.Scores.Get(name) }

// Set stores a copy of a member with its score.
func (z ZSet) Set(name string, score float64) {
	old, found := z.Score([]byte(name))
	z.Replace(name, old, found, score)
}

// Replace is like Set for a caller that has already looked up the member's old score.
func (z ZSet) Replace(name string, old float64, found bool, score float64) {
	if score == 0 {
		score = 0 // normalize -0, which equals 0 but is printed differently
	}
	d := z.data()
	n, _ := z.Scores.set(name, score)
	switch {
	case !d.large:
		z.rerank(name, old, found, score, true)
	case d.order == nil: // the member did not fit in the pack
		z.index()
	default:
		if found {
			d.order.Delete(Member{Score: old, Name: name})
		}
		d.order.Set(Member{Score: score, Name: n.Key})
	}
}

// Delete removes a member and reports whether it existed.
func (z ZSet) Delete(name []byte) bool {
	old, ok := z.Score(name)
	if !ok {
		return false
	}
	z.Scores.Delete(name)
	if d := z.data(); d.large {
		d.order.Delete(Member{Score: old, Name: unsafeString(name)})
	} else {
		z.rerank(unsafeString(name), old, true, 0, false)
	}
	return true
}

// rerank updates the ranks in a draft after a member has changed. had and has tell whether it exists before and after,
// with the scores was and is.
//
// The members behind its old place move down by one, and those behind its new place move up. Its own rank is the number
// of members before it.
func (z ZSet) rerank(name string, was float64, had bool, is float64, has bool) {
	draft := &z.data().draft
	own := packed.Entry{}
	lower := 0
	for e := range draft.Peek().All {
		m, rank := packedMember(e), e.Tag()
		if m.Score == is && m.Name == name {
			own = e
			continue
		}
		if had && (Member{Score: was, Name: name}).before(m) {
			rank--
		}
		if has && (Member{Score: is, Name: name}).before(m) {
			rank++
		} else {
			lower++
		}
		if rank != e.Tag() {
			draft.SetTag(e, rank)
		}
	}
	if has {
		draft.SetTag(own, lower)
	}
}

// walk calls f for the members from a rank upward, or downward if reverse is true, until f returns false.
func (z ZSet) walk(from int, reverse bool, f func(m Member) bool) {
	if z.Scores.Large() {
		switch first, ok := z.data().order.GetAt(from); {
		case ok && reverse:
			z.data().order.Descend(first, f)
		case ok:
			z.data().order.Ascend(first, f)
		}
		return
	}
	p, step := z.Scores.pack(), 1
	if reverse {
		step = -1
	}
	offsets := p.OffsetsByTag()
	for rank := from; rank >= 0 && rank < p.Len(); rank += step {
		if !f(packedMember(p.At(int(offsets[rank])))) {
			return
		}
	}
}

// Each calls f for every member, in order, until f returns false.
func (z ZSet) Each(f func(m Member) bool) { z.walk(0, false, f) }

// EachFrom is like Each, but skips the members with a score below low.
func (z ZSet) EachFrom(low float64, f func(m Member) bool) {
	if z.Scores.Large() {
		z.data().order.Ascend(Member{Score: low}, f)
		return
	}
	z.walk(z.First(func(m Member) bool { return m.Score >= low }), false, f)
}

// First returns the lowest rank whose member satisfies f, or the number of members if none does. f must be
// monotonic, as in [sort.Search]. It takes O(log² N).
func (z ZSet) First(f func(m Member) bool) int {
	if z.Scores.Large() {
		return sort.Search(z.Len(), func(rank int) bool {
			m, _ := z.data().order.GetAt(rank)
			return f(m)
		})
	}
	p := z.Scores.pack()
	offsets := p.OffsetsByTag()
	return sort.Search(p.Len(), func(rank int) bool { return f(packedMember(p.At(int(offsets[rank])))) })
}

// Rank returns the rank of a member, which must exist.
func (z ZSet) Rank(m Member) int {
	if z.Scores.Large() {
		return z.First(func(o Member) bool { return !o.before(m) })
	}
	e, _ := z.Scores.peek().Find(m.Name)
	return e.Tag()
}

func (z ZSet) Bytes() int64 { return heapsize.ZSet + z.Scores.weight() }

// Ranks is an inclusive range of ranks. It is empty if from > to.
type Ranks struct{ From, To int }

func (r Ranks) Len() int { return max(r.To-r.From+1, 0) }

// Page skips offset members of the interval, and keeps at most count of the rest, or all if count
// is negative. With reverse it starts at the interval's end.
func (r Ranks) Page(offset, count int64, reverse bool) Ranks {
	n := int64(r.Len())
	if offset < 0 || offset >= n {
		return Ranks{From: 1, To: 0}
	}
	n -= offset
	if count >= 0 {
		n = min(n, count)
	}
	if reverse {
		return Ranks{From: r.To - int(offset) - int(n) + 1, To: r.To - int(offset)}
	}
	return Ranks{From: r.From + int(offset), To: r.From + int(offset) + int(n) - 1}
}

// Members returns the members in a range of ranks.
func (z ZSet) Members(r Ranks, reverse bool) []Member {
	n := r.Len()
	if n == 0 {
		return nil
	}
	list := make([]Member, 0, n)
	add := func(m Member) bool {
		list = append(list, m)
		return len(list) < n
	}
	if reverse {
		z.walk(r.To, true, add)
	} else {
		z.walk(r.From, false, add)
	}
	return list
}
