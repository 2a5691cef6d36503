package fsm

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"sort"
	"strings"

	"github.com/tidwall/btree"

	"phonond/fsm/packed"
)

// zset is the Redis sorted set type. Its members are indexed both by name and by score: a large one has a second
// B-tree, and in a pack each score is tagged with its member's rank.
type zset struct{ scores elements[float64] }

// zsetData is what the handle of a sorted set refers to, unless it is a sealed pack.
type zsetData struct {
	elementsData[float64]
	order *btree.BTreeG[zmember] // nil unless the set is large
}

func (d *zsetData) zset() zset { return zset{d.elements()} }

func (z zset) data() *zsetData { return (*zsetData)(z.scores.p) }

// zmember is a member with its score. The score is never NaN or -0.
type zmember struct {
	score float64
	name  string
}

func (a zmember) before(b zmember) bool {
	if a.score != b.score {
		return a.score < b.score
	}
	return a.name < b.name
}

func (a zmember) compare(b zmember) int {
	if a.score != b.score {
		return cmp.Compare(a.score, b.score)
	}
	return strings.Compare(a.name, b.name)
}

// scoreOrder orders elements by score and then by name.
func scoreOrder(a, b element[float64]) int {
	return zmember{a.val, a.name}.compare(zmember{b.val, b.name})
}

// packScore encodes a score: a byte for the rank, then the score's bits, big-endian, without trailing zero bytes.
// A small integer has two or three.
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

func packedMember(e packed.Entry) zmember { return zmember{unpackScore(e.Value), e.Name} }

func (zset) kind() kind { return kindZSet }

func (z zset) len() int { return z.scores.len() }

func (z zset) exists() bool { return z.scores.exists() }

func newZSet(h hasher) zset {
	return (&zsetData{elementsData: elementsData[float64]{dict: dict[float64]{hash: h}}}).zset()
}

// zsetOf builds a sorted set from scores, none of which may be NaN or -0. It takes over their data.
func zsetOf(scores elementsData[float64]) zset {
	z := (&zsetData{elementsData: scores}).zset()
	z.index()
	return z
}

// index builds the order by score. Sorting and bulk loading is much faster than inserting one by one.
func (z zset) index() {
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
	members := make([]zmember, 0, z.len())
	for name, score := range d.dict.each {
		members = append(members, zmember{score, name})
	}
	slices.SortFunc(members, zmember.compare)
	d.order = newTree(zmember.before)
	for _, m := range members {
		d.order.Load(m)
	}
}

// edit returns a writable copy of the sorted set: see [collection].
func (z zset) edit(t *txn) zset {
	take := t.canEditInPlace(z)
	d := &zsetData{elementsData: z.scores.editData(t.hasher(), take)}
	if d.large {
		if d.order = z.data().order; !take {
			d.order = editTree(d.order)
		}
	}
	return editing(t, d.zset())
}

func (z zset) finishEdit(keep bool) {
	d := z.data()
	d.dict.tree.finishEdit(keep, func(from, to *item[float64]) {
		for ; from != nil; from = from.next {
			d.order.Delete(zmember{from.val, from.key})
		}
		for ; to != nil; to = to.next {
			d.order.Set(zmember{to.val, to.key})
		}
	})
}

func (z zset) compact(limit int) handle {
	if small := z.scores.repack(limit); small != z.scores {
		z = zsetOf(*small.data())
	}
	h := z.scores.compact(limit)
	if h.large() && z.data().order == nil {
		z.index()
	}
	return h
}

func (z zset) score(name []byte) (float64, bool) { return z.scores.get(name) }

// set stores a member with its score.
func (z zset) set(name string, score float64) {
	old, found := z.score([]byte(name))
	z.replace(name, old, found, score)
}

// replace is like set for a caller that has already looked up the member's old score.
func (z zset) replace(name string, old float64, found bool, score float64) {
	if score == 0 {
		score = 0 // normalize -0, which equals 0 but is printed differently
	}
	d := z.data()
	z.scores.set(name, score)
	switch {
	case !d.large:
		z.rerank(name, old, found, score, true)
	case d.order == nil: // the member did not fit in the pack
		z.index()
	default:
		if found {
			d.order.Delete(zmember{old, name})
		}
		d.order.Set(zmember{score, name})
	}
}

// delete removes a member and reports whether it existed.
func (z zset) delete(name []byte) bool {
	old, ok := z.score(name)
	if !ok {
		return false
	}
	z.scores.delete(name)
	if d := z.data(); d.large {
		d.order.Delete(zmember{old, string(name)})
	} else {
		z.rerank(unsafeString(name), old, true, 0, false)
	}
	return true
}

// rerank updates the ranks in a draft after a member has changed. had and has tell whether it exists before and after,
// with the scores was and is.
func (z zset) rerank(name string, was float64, had bool, is float64, has bool) {
	draft, own, lower := &z.data().draft, packed.Entry{}, 0
	for e := range draft.Peek().All {
		m, rank := packedMember(e), e.Tag()
		if m.score == is && m.name == name {
			own = e
			continue
		}
		if had && (zmember{was, name}).before(m) {
			rank--
		}
		if has && (zmember{is, name}).before(m) {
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
func (z zset) walk(from int, reverse bool, f func(m zmember) bool) {
	if z.scores.large() {
		switch first, ok := z.data().order.GetAt(from); {
		case ok && reverse:
			z.data().order.Descend(first, f)
		case ok:
			z.data().order.Ascend(first, f)
		}
		return
	}
	p, step := z.scores.pack(), 1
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

// each calls f for every member, in order, until f returns false.
func (z zset) each(f func(m zmember) bool) { z.walk(0, false, f) }

// eachFrom is like each, but skips the members with a score below low.
func (z zset) eachFrom(low float64, f func(m zmember) bool) {
	if z.scores.large() {
		z.data().order.Ascend(zmember{score: low}, f)
		return
	}
	z.walk(z.first(func(m zmember) bool { return m.score >= low }), false, f)
}

// first returns the lowest rank whose member satisfies f, or the number of members if none does. f must be
// monotonic, as in [sort.Search]. It takes O(log² N).
func (z zset) first(f func(m zmember) bool) int {
	if z.scores.large() {
		return sort.Search(z.len(), func(rank int) bool {
			m, _ := z.data().order.GetAt(rank)
			return f(m)
		})
	}
	p := z.scores.pack()
	offsets := p.OffsetsByTag()
	return sort.Search(p.Len(), func(rank int) bool { return f(packedMember(p.At(int(offsets[rank])))) })
}

// rank returns the rank of a member, which must exist.
func (z zset) rank(m zmember) int {
	if z.scores.large() {
		return z.first(func(o zmember) bool { return !o.before(m) })
	}
	e, _ := z.scores.peek().Find(m.name)
	return e.Tag()
}
