package fsm

import (
	"cmp"
	"hash/maphash"
	"iter"
	"slices"
)

// holders is the set of a key's holders, ordered by token and thus by grant time. It is a persistent data
// structure: an update costs O(log N) and does not affect copies. The zero value is empty.
type holders struct {
	few  []*holder    // all holders of a small set; unused once the index is built
	many *holderIndex // the index, used once the set has grown beyond fewHolders
}

// fewHolders is the number of holders up to which a slice is smaller and faster than the trie index.
const fewHolders = 16

// holderIndex indexes a large set of holders. It is immutable.
type holderIndex struct {
	byToken *trie // holders by fencing token: see tokenKey
	byOwner *trie // index by owner (see ownerKey); it stores no holders, so renewals do not touch it
	totals
}

// totals holds sums over all holders of a key.
type totals struct {
	count int
	holds int64
	bytes int64 // approximate memory
}

// add adds a holder if sign is 1, and subtracts it if sign is -1.
func (t *totals) add(h *holder, sign int64) {
	t.count += int(sign)
	t.holds += sign * h.holds
	t.bytes += sign * (holderBytes + textBytes(h.owner) + textBytes(h.meta) + textBytes(h.session) + textBytes(h.client))
}

func tokenKey(token uint64) trieKey { return trieKey{0, token} }

// ownerSeed differs between replicas, so no result may depend on the order of owner keys.
var ownerSeed = maphash.MakeSeed()

// ownerKey concatenates a 32-bit hash of the owner, a 32-bit hash of the session, and the token. Holders with
// the same owner thus share a prefix, and a longer one if they also share the session.
func ownerKey(owner, session string, token uint64) trieKey {
	return trieKey{maphash.String(ownerSeed, owner)<<32 | maphash.String(ownerSeed, session)>>32, token}
}

func (h *holder) ownerKey() trieKey { return ownerKey(h.owner, h.session, h.token) }

// holdersOf builds a set from holders sorted by token. It may retain the slice.
func holdersOf(list ...*holder) holders {
	if len(list) <= fewHolders {
		return holders{few: list}
	}
	x := &holderIndex{byToken: tokenTrie(list)}
	owners := make([]*trie, len(list))
	for i, h := range list {
		owners[i] = &trie{key: h.ownerKey()}
		x.add(h, 1)
	}
	slices.SortFunc(owners, func(a, b *trie) int { return slices.Compare(a.key[:], b.key[:]) })
	x.byOwner = buildTrie(owners)
	return holders{many: x}
}

func tokenTrie(list []*holder) *trie {
	leaves := make([]*trie, len(list))
	for i, h := range list {
		leaves[i] = &trie{key: tokenKey(h.token), holder: h}
	}
	return buildTrie(leaves)
}

func (s holders) len() int {
	if s.many != nil {
		return s.many.count
	}
	return len(s.few)
}

func (s holders) totals() (t totals) {
	if s.many != nil {
		return s.many.totals
	}
	for _, h := range s.few {
		t.add(h, 1)
	}
	return t
}

func (s holders) expiries() (x expiries) {
	if s.many != nil {
		return s.many.byToken.expiries()
	}
	for _, h := range s.few {
		x = x.merge(expiryOf(h))
	}
	return x
}

// all yields the holders in order.
func (s holders) all(yield func(*holder) bool) {
	if s.many != nil {
		s.many.byToken.walk(nil, func(leaf *trie) bool { return yield(leaf.holder) })
		return
	}
	for _, h := range s.few {
		if !yield(h) {
			return
		}
	}
}

// expired yields, in order, the holders whose grants expire before now. It does not visit the others.
func (s holders) expired(now int64) iter.Seq[*holder] {
	return func(yield func(*holder) bool) {
		if s.many != nil {
			s.many.byToken.walk(func(n *trie) bool { return n.expiries().anyBefore(now) }, func(leaf *trie) bool { return yield(leaf.holder) })
			return
		}
		for _, h := range s.few {
			if expiryOf(h).anyBefore(now) && !yield(h) {
				return
			}
		}
	}
}

// first returns the oldest holder, or nil.
func (s holders) first() *holder {
	switch {
	case s.many != nil:
		return s.many.byToken.edge(false).holder
	case len(s.few) > 0:
		return s.few[0]
	}
	return nil
}

// last returns the newest holder, or nil.
func (s holders) last() *holder {
	switch {
	case s.many != nil:
		return s.many.byToken.edge(true).holder
	case len(s.few) > 0:
		return s.few[len(s.few)-1]
	}
	return nil
}

// byToken returns the holder with a token, or nil.
func (s holders) byToken(token uint64) *holder {
	if s.many != nil {
		if leaf := s.many.byToken.under(tokenKey(token), keyDigits); leaf != nil {
			return leaf.holder
		}
	} else if at, found := s.search(token); found {
		return s.few[at]
	}
	return nil
}

// search finds the position of a token in s.few.
func (s holders) search(token uint64) (at int, found bool) {
	return slices.BinarySearchFunc(s.few, token, func(h *holder, token uint64) int { return cmp.Compare(h.token, token) })
}

// byOwner returns the oldest holder with this owner name and this session, or nil. The same name in a different
// session counts as a different owner.
func (s holders) byOwner(owner, session string) (found *holder) {
	if s.many == nil {
		return s.firstOfFew(func(h *holder) bool { return h.owner == owner && h.session == session })
	}
	s.many.byOwner.under(ownerKey(owner, session, 0), halfDigits).walk(nil, func(leaf *trie) bool {
		if h := s.byToken(leaf.key[1]); h.owner == owner && h.session == session {
			found = h
		}
		return found == nil
	})
	return found
}

// byName returns the oldest holder with the given owner name in any session, or nil. It visits every holder of
// that name, which is cheap for references, where names are unique.
func (s holders) byName(owner string) (found *holder) {
	if s.many == nil {
		return s.firstOfFew(func(h *holder) bool { return h.owner == owner })
	}
	s.many.byOwner.under(ownerKey(owner, "", 0), halfDigits/2).walk(nil, func(leaf *trie) bool {
		if h := s.byToken(leaf.key[1]); h.owner == owner && (found == nil || h.token < found.token) {
			found = h
		}
		return true
	})
	return found
}

func (s holders) firstOfFew(match func(*holder) bool) *holder {
	if at := slices.IndexFunc(s.few, match); at >= 0 {
		return s.few[at]
	}
	return nil
}

// add adds a holder. Its token must be higher than those of all others.
func (s *holders) add(h *holder) {
	if s.many == nil {
		*s = holdersOf(append(slices.Clip(s.few), h)...)
		return
	}
	x := *s.many
	x.byToken, x.byOwner = x.byToken.with(&trie{key: tokenKey(h.token), holder: h}), x.byOwner.with(&trie{key: h.ownerKey()})
	x.add(h, 1)
	s.many = &x
}

// remove removes a holder of the set.
func (s *holders) remove(h *holder) {
	switch {
	case s.len() == 1:
		*s = holders{}
	case s.many == nil:
		at, _ := s.search(h.token)
		s.few = slices.Concat(s.few[:at], s.few[at+1:])
	default:
		x := *s.many
		x.byToken, x.byOwner = x.byToken.without(tokenKey(h.token)), x.byOwner.without(h.ownerKey())
		x.add(h, -1)
		s.many = &x
	}
}

// edit replaces old with a copy modified by change, and returns the copy. change must not modify the token,
// owner or session.
func (s *holders) edit(old *holder, change func(h *holder)) *holder {
	h := *old
	change(&h)
	if s.many == nil {
		at, _ := s.search(old.token)
		s.few = slices.Clone(s.few)
		s.few[at] = &h
		return &h
	}
	x := *s.many
	x.byToken = x.byToken.with(&trie{key: tokenKey(h.token), holder: &h})
	x.add(old, -1)
	x.add(&h, 1)
	s.many = &x
	return &h
}

// editAll replaces each holder with a copy modified by change, in order. Tokens must remain in ascending order.
func (s *holders) editAll(change func(h *holder)) {
	list := make([]*holder, 0, s.len())
	for old := range s.all {
		h := *old
		change(&h)
		list = append(list, &h)
	}
	*s = holdersOf(list...)
}

// diff calls f for each token whose holder differs between s and next, with nil for a missing holder. If next
// was derived from s, the cost is proportional to the number of changes.
func (s holders) diff(next holders, f func(was, is *holder)) {
	if s.many != nil || next.many != nil {
		diffTries(s.tokens(), next.tokens(), f)
		return
	}
	for was, is := s.few, next.few; len(was) > 0 || len(is) > 0; {
		switch {
		case len(is) == 0 || len(was) > 0 && was[0].token < is[0].token:
			f(was[0], nil)
			was = was[1:]
		case len(was) == 0 || is[0].token < was[0].token:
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
func (s holders) tokens() *trie {
	if s.many != nil {
		return s.many.byToken
	}
	return tokenTrie(s.few)
}
