package holder

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// The test applies the same random updates to a holder set and to a plain slice. It also rechecks earlier
// versions of the set, which updates must not affect.
func TestHolderSetMatchesSliceModel(t *testing.T) {
	type version struct {
		set  Set
		list []*Holder
	}
	for seed := range uint64(16) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		small := seed >= 12 // the set keeps changing between no holder, an inline one and a slice
		var now version
		var history []version
		token, most := uint64(0), 0
		until := func() int64 { return max(rnd.Int64N(1000)-int64(seed%3)*10, 0) }
		for step := range 1200 {
			before := now
			now.list = slices.Clone(now.list)
			growing := step/(50+int(seed)*40)%2 == 0
			if small {
				growing = len(now.list) < 2
			}
			switch op, at := rnd.IntN(100), rnd.IntN(max(len(now.list), 1)); {
			case len(now.list) == 0, growing && op < 60, op < 5:
				token += 1 + rnd.Uint64N(1<<rnd.UintN(uint(1+seed%12*4)))
				h := &Holder{Owner: fmt.Sprint("o", rnd.IntN(40)), Token: token, Holds: rnd.Int64N(5), Until: until()}
				h.SetSession(fmt.Sprint("s", rnd.IntN(4)))
				now.set.Add(h)
				now.list = append(now.list, h)
			case op < 80:
				now.set.Remove(now.list[at])
				now.list = slices.Delete(now.list, at, at+1)
			case op < 99:
				now.list[at] = now.set.Edit(now.list[at], func(h *Holder) {
					h.Until = until()
					h.Holds++
					h.SetMeta(h.Meta() + "meta")
				})
			default:
				now.set.EditAll(func(h *Holder) { h.Renewals++ })
				edited := slices.Collect(now.set.All)
				if !slices.EqualFunc(edited, now.list, func(a, b *Holder) bool {
					return a.Token == b.Token && a.Renewals == b.Renewals+1
				}) {
					t.Fatalf("seed %d, step %d: editAll has not changed each holder once", seed, step)
				}
				now.list = edited
			}
			history, most = append(history, now), max(most, len(now.list))
			earlier := history[rnd.IntN(len(history))]
			for _, v := range []version{before, earlier} {
				if err := compareHolders(v.set, v.list, rnd); err != nil {
					t.Fatalf("seed %d, step %d: %v", seed, step, err)
				}
				got := map[uint64][2]*Holder{}
				v.set.Diff(now.set, func(was, is *Holder) {
					if was != nil {
						got[was.Token] = [2]*Holder{was, is}
					} else {
						got[is.Token] = [2]*Holder{nil, is}
					}
				})
				if want := diffSlices(v.list, now.list); !maps.Equal(got, want) {
					t.Fatalf("seed %d, step %d: diff = %v, want %v", seed, step, got, want)
				}
			}
		}
		if !small && most <= fewHolders {
			t.Errorf("seed %d never exceeds fewHolders, so the index is untested", seed)
		}
	}
}

func TestLabelsChangeIndependently(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	texts := func(l Labels) [3]string { return [3]string{l.Session(), l.Meta(), l.Client()} }
	var l Labels
	var want [3]string
	for range 200 {
		earlier, wantEarlier := l, want
		i := rnd.IntN(3)
		want[i] = []string{"", "a", "b"}[rnd.IntN(3)]
		set := []func(string){l.SetSession, l.SetMeta, l.SetClient}[i]
		set(want[i])
		if texts(l) != want || texts(earlier) != wantEarlier {
			t.Fatalf("labels %q and earlier copy %q, want %q and %q", texts(l), texts(earlier), want, wantEarlier)
		}
	}
}

func diffSlices(a, b []*Holder) map[uint64][2]*Holder {
	pairs := map[uint64][2]*Holder{}
	for _, h := range a {
		pairs[h.Token] = [2]*Holder{h, nil}
	}
	for _, h := range b {
		pairs[h.Token] = [2]*Holder{pairs[h.Token][0], h}
	}
	maps.DeleteFunc(pairs, func(_ uint64, p [2]*Holder) bool { return p[0] == p[1] })
	return pairs
}

// compareHolders checks each query of a set against a scan of the list.
func compareHolders(s Set, list []*Holder, rnd *rand.Rand) error {
	var sum Totals
	var x Expiries
	var expired []*Holder
	var byToken, byOwner, byName, last, first *Holder
	owner := fmt.Sprint("o", rnd.IntN(40))
	session := fmt.Sprint("s", rnd.IntN(4))
	now := rnd.Int64N(1000)
	token := uint64(1)
	if len(list) > 0 {
		first, last, token = list[0], list[len(list)-1], list[rnd.IntN(len(list))].Token+rnd.Uint64N(2)
	}
	for _, h := range slices.Backward(list) {
		sum.add(h, 1)
		x.Never, x.Last = x.Never || h.Until == 0, max(x.Last, h.Until)
		if h.Until != 0 && (x.First == 0 || h.Until < x.First) {
			x.First = h.Until
		}
		if h.Until != 0 && h.Until < now {
			expired = slices.Insert(expired, 0, h)
		}
		if h.Token == token {
			byToken = h
		}
		if h.Owner == owner {
			byName = h
			if h.Session() == session {
				byOwner = h
			}
		}
	}
	for query, ok := range map[string]bool{
		"all":         slices.Equal(slices.Collect(s.All), list),
		"expired":     slices.Equal(slices.Collect(s.Expired(now)), expired),
		"len":         s.Len() == len(list),
		"totals":      s.Totals() == sum,
		"expiries":    s.Expiries() == x,
		"first":       s.First() == first,
		"last":        s.Last() == last,
		"byToken":     s.ByToken(token) == byToken,
		"byOwner":     s.ByOwner(owner, session) == byOwner,
		"byName":      s.ByName(owner) == byName,
		"firstExpiry": s.FirstExpiry() == x.First,
		"bytes":       s.Bytes() == sum.Bytes,
	} {
		if !ok {
			return fmt.Errorf("%s is wrong with %d holders", query, len(list))
		}
	}
	return nil
}
