// Package holder stores who holds a lock, permits or references, in a persistent set. The rules for granting and
// releasing are in package fsm.
package holder

import (
	"cmp"
	"hash/maphash"
	"iter"
	"slices"

	"phonond/fsm/internal/heapsize"
)

// Holder is an owner and its grant: a lock, permits, a reference, or the right to process a resource's final
// payload. A stored holder is immutable.
type Holder struct {
	Owner    string
	Token    uint64 // fencing token of the grant
	Holds    int64  // lock: reentrancy count; semaphore: number of permits
	Since    int64  // cluster clock in ms at the time of the grant, 0 if unknown
	Until    int64  // cluster clock in ms at which the grant expires, 0 for never
	Renewals int64
	// Repeats counts how often the owner acquired this same grant again. When a client disconnects before its
	// reply, LOCK.UNDO or REF.UNDO decrements repeats, or releases the grant if it is already 0.
	Repeats int64
	Labels
}

// Set is the set of a key's holders, ordered by token and thus by grant time. It is a persistent data
// structure: an update costs O(log N) and does not affect copies. The zero value is empty.
type Set struct {
	one     [1]*Holder // the only holder, or nil. It is inline because most locks have no other.
	several *several   // replaces one in a larger set
}

// several stores the holders of a set that has grown beyond one. It is immutable.
type several struct {
	few  []*Holder    // all holders of a small set; unused once the index is built
	many *holderIndex // the index, used once the set has grown beyond fewHolders

	// These cache [Set.FirstExpiry] and [Set.Bytes], which every write to a key reads several times.
	firstExpiry, bytes int64
}

// smallSet returns a set without an index. It may retain the slice.
func smallSet(list []*Holder) (s Set) {
	if len(list) <= 1 {
		copy(s.one[:], list)
		return s
	}
	s.several = &several{few: list}
	s.several.firstExpiry = s.Expiries().First
	s.several.bytes = s.Totals().Bytes
	return s
}

func indexedSet(x *holderIndex) Set {
	return Set{several: &several{many: x, firstExpiry: x.byToken.expiries().First, bytes: x.Bytes}}
}

// few returns the holders of a set without an index. The slice may point into s.
func (s *Set) few() []*Holder {
	switch {
	case s.several != nil:
		return s.several.few
	case s.one[0] != nil:
		return s.one[:]
	}
	return nil
}

// many returns the index, or nil.
func (s *Set) many() *holderIndex {
	if s.several == nil {
		return nil
	}
	return s.several.many
}

// fewHolders is the number of holders up to which a slice is smaller and faster than the trie index.
const fewHolders = 16

// holderIndex indexes a large set of holders. It is immutable.
type holderIndex struct {
	byToken *trie // holders by fencing token: see tokenKey
	byOwner *trie // index by owner (see ownerKey); it stores no holders, so renewals do not touch it
	Totals
}

// Totals holds sums over all holders of a key.
type Totals struct {
	count int
	Holds int64
	Bytes int64 // approximate memory
}

// add adds a holder if sign is 1, and subtracts it if sign is -1.
func (t *Totals) add(h *Holder, sign int64) {
	t.count += int(sign)
	t.Holds += sign * h.Holds
	t.Bytes += sign * h.bytes()
}

func (h *Holder) bytes() int64 {
	labels := heapsize.Text(h.Meta()) + heapsize.Text(h.Session()) + heapsize.Text(h.Client())
	return heapsize.Holder + heapsize.Text(h.Owner) + labels
}

func tokenKey(token uint64) trieKey { return trieKey{0, token} }

// ownerSeed differs between replicas, so no result may depend on the order of owner keys.
var ownerSeed = maphash.MakeSeed()

// ownerKey concatenates a 32-bit hash of the owner, a 32-bit hash of the session, and the token. Holders with
// the same owner thus share a prefix, and a longer one if they also share the session.
func ownerKey(owner, session string, token uint64) trieKey {
	return trieKey{maphash.String(ownerSeed, owner)<<32 | maphash.String(ownerSeed, session)>>32, token}
}

func (h *Holder) ownerKey() trieKey { return ownerKey(h.Owner, h.Session(), h.Token) }

// SetOf builds a set from holders sorted by token. It may retain the slice.
func SetOf(list ...*Holder) Set {
	if len(list) <= fewHolders {
		return smallSet(list)
	}
	x := &holderIndex{byToken: tokenTrie(list)}
	owners := make([]*trie, len(list))
	for i, h := range list {
		owners[i] = &trie{key: h.ownerKey()}
		x.add(h, 1)
	}
	slices.SortFunc(owners, func(a, b *trie) int { return slices.Compare(a.key[:], b.key[:]) })
	x.byOwner = buildTrie(owners)
	return indexedSet(x)
}

func tokenTrie(list []*Holder) *trie {
	leaves := make([]*trie, len(list))
	for i, h := range list {
		leaves[i] = &trie{key: tokenKey(h.Token), holder: h}
	}
	return buildTrie(leaves)
}

func (s Set) Len() int {
	if s.many() != nil {
		return s.many().count
	}
	return len(s.few())
}

// Totals returns the sums over all holders.
func (s Set) Totals() (t Totals) {
	if s.many() != nil {
		return s.many().Totals
	}
	for _, h := range s.few() {
		t.add(h, 1)
	}
	return t
}

// Expiries summarizes when the grants expire.
func (s Set) Expiries() (x Expiries) {
	if s.many() != nil {
		return s.many().byToken.expiries()
	}
	for _, h := range s.few() {
		x = x.merge(expiryOf(h))
	}
	return x
}

// FirstExpiry returns the cluster clock time at which the first grant expires, or 0 for never.
func (s Set) FirstExpiry() int64 {
	switch {
	case s.several != nil:
		return s.several.firstExpiry
	case s.one[0] != nil:
		return s.one[0].Until
	}
	return 0
}

// Bytes returns the approximate memory of the holders.
func (s Set) Bytes() int64 {
	switch {
	case s.several != nil:
		return s.several.bytes
	case s.one[0] != nil:
		return s.one[0].bytes()
	}
	return 0
}

// All yields the holders in order.
func (s Set) All(yield func(*Holder) bool) {
	if s.many() != nil {
		s.many().byToken.walk(nil, func(leaf *trie) bool { return yield(leaf.holder) })
		return
	}
	for _, h := range s.few() {
		if !yield(h) {
			return
		}
	}
}

// Expired yields, in order, the holders whose grants expire before now. It does not visit the others.
func (s Set) Expired(now int64) iter.Seq[*Holder] {
	return func(yield func(*Holder) bool) {
		if s.many() != nil {
			due := func(n *trie) bool { return n.expiries().anyBefore(now) }
			s.many().byToken.walk(due, func(leaf *trie) bool { return yield(leaf.holder) })
			return
		}
		for _, h := range s.few() {
			if expiryOf(h).anyBefore(now) && !yield(h) {
				return
			}
		}
	}
}

// First returns the oldest holder, or nil.
func (s Set) First() *Holder {
	switch {
	case s.many() != nil:
		return s.many().byToken.edge(false).holder
	case len(s.few()) > 0:
		return s.few()[0]
	}
	return nil
}

// Last returns the newest holder, or nil.
func (s Set) Last() *Holder {
	switch {
	case s.many() != nil:
		return s.many().byToken.edge(true).holder
	case len(s.few()) > 0:
		return s.few()[len(s.few())-1]
	}
	return nil
}

// ByToken returns the holder with a token, or nil.
func (s Set) ByToken(token uint64) *Holder {
	if s.many() != nil {
		if leaf := s.many().byToken.under(tokenKey(token), keyDigits); leaf != nil {
			return leaf.holder
		}
	} else if at, found := s.search(token); found {
		return s.few()[at]
	}
	return nil
}

// search finds the position of a token in s.few().
func (s Set) search(token uint64) (at int, found bool) {
	return slices.BinarySearchFunc(s.few(), token, func(h *Holder, token uint64) int {
		return cmp.Compare(h.Token, token)
	})
}

// ByOwner returns the oldest holder with this owner name and this session, or nil. The same name in a different
// session counts as a different owner.
func (s Set) ByOwner(owner, session string) (found *Holder) {
	if s.many() == nil {
		return s.firstOfFew(func(h *Holder) bool { return h.Owner == owner && h.Session() == session })
	}
	// The first half of a key holds the two hashes, and the second the token. Hashes can collide, so each candidate is
	// looked up and compared.
	s.many().byOwner.under(ownerKey(owner, session, 0), halfDigits).walk(nil, func(leaf *trie) bool {
		if h := s.ByToken(leaf.key[1]); h.Owner == owner && h.Session() == session {
			found = h
		}
		return found == nil
	})
	return found
}

// ByName returns the oldest holder with the given owner name in any session, or nil. It visits every holder of
// that name, which is cheap for references, where names are unique.
func (s Set) ByName(owner string) (found *Holder) {
	if s.many() == nil {
		return s.firstOfFew(func(h *Holder) bool { return h.Owner == owner })
	}
	// The first quarter of a key is the owner's hash. Below it, keys are ordered by session before token, so the first
	// match need not be the oldest.
	s.many().byOwner.under(ownerKey(owner, "", 0), halfDigits/2).walk(nil, func(leaf *trie) bool {
		if h := s.ByToken(leaf.key[1]); h.Owner == owner && (found == nil || h.Token < found.Token) {
			found = h
		}
		return true
	})
	return found
}

func (s Set) firstOfFew(match func(*Holder) bool) *Holder {
	if at := slices.IndexFunc(s.few(), match); at >= 0 {
		return s.few()[at]
	}
	return nil
}

// Add adds a holder. Its token must be higher than those of all others.
func (s *Set) Add(h *Holder) {
	if s.Len() == 0 {
		s.one[0] = h
		return
	}
	if s.many() == nil {
		*s = SetOf(slices.Concat(s.few(), []*Holder{h})...)
		return
	}
	x := *s.many()
	x.byToken = x.byToken.with(&trie{key: tokenKey(h.Token), holder: h})
	x.byOwner = x.byOwner.with(&trie{key: h.ownerKey()})
	x.add(h, 1)
	*s = indexedSet(&x)
}

// Remove removes a holder of the set.
func (s *Set) Remove(h *Holder) {
	switch {
	case s.Len() == 1:
		*s = Set{}
	case s.many() == nil:
		at, _ := s.search(h.Token)
		*s = smallSet(slices.Concat(s.few()[:at], s.few()[at+1:]))
	default:
		x := *s.many()
		x.byToken = x.byToken.without(tokenKey(h.Token))
		x.byOwner = x.byOwner.without(h.ownerKey())
		x.add(h, -1)
		*s = indexedSet(&x)
	}
}

// Edit replaces old with a copy modified by change, and returns the copy. change must not modify the token,
// owner or session.
func (s *Set) Edit(old *Holder, change func(h *Holder)) *Holder {
	h := *old
	change(&h)
	if s.several == nil {
		s.one[0] = &h
		return &h
	}
	if s.many() == nil {
		at, _ := s.search(old.Token)
		list := slices.Clone(s.few())
		list[at] = &h
		*s = smallSet(list)
		return &h
	}
	x := *s.many()
	x.byToken = x.byToken.with(&trie{key: tokenKey(h.Token), holder: &h})
	x.add(old, -1)
	x.add(&h, 1)
	*s = indexedSet(&x)
	return &h
}

// EditAll replaces each holder with a copy modified by change, in order. Tokens must remain in ascending order.
func (s *Set) EditAll(change func(h *Holder)) {
	list := make([]*Holder, 0, s.Len())
	for old := range s.All {
		h := *old
		change(&h)
		list = append(list, &h)
	}
	*s = SetOf(list...)
}

// Diff calls f for each token whose holder differs between s and next, with nil for a missing holder. If next
// was derived from s, the cost is proportional to the number of changes.
func (s Set) Diff(next Set, f func(was, is *Holder)) {
	if s.many() != nil || next.many() != nil {
		diffTries(s.tokens(), next.tokens(), f)
		return
	}
	for was, is := s.few(), next.few(); len(was) > 0 || len(is) > 0; {
		switch {
		case len(is) == 0 || len(was) > 0 && was[0].Token < is[0].Token:
			f(was[0], nil)
			was = was[1:]
		case len(was) == 0 || is[0].Token < was[0].Token:
			f(nil, is[0])
			is = is[1:]
		default:
			if was[0] != is[0] {
				f(was[0], is[0])
			}
			was, is = was[1:], is[1:]
		}
	}
}

// tokens returns the holders as a trie by token.
func (s Set) tokens() *trie {
	if s.many() != nil {
		return s.many().byToken
	}
	return tokenTrie(s.few())
}
