package fsm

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
		set  holders
		list []*holder
	}
	for seed := range uint64(12) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		var now version
		var history []version
		token, most := uint64(0), 0
		until := func() int64 { return max(rnd.Int64N(1000)-int64(seed%3)*10, 0) }
		for step := range 1200 {
			before := now
			now.list = slices.Clone(now.list)
			growing := step/(50+int(seed)*40)%2 == 0
			switch op, at := rnd.IntN(100), rnd.IntN(max(len(now.list), 1)); {
			case len(now.list) == 0, growing && op < 60, op < 5:
				token += 1 + rnd.Uint64N(1<<rnd.UintN(uint(1+seed*4)))
				h := &holder{owner: fmt.Sprint("o", rnd.IntN(40)), session: fmt.Sprint("s", rnd.IntN(4)), token: token, holds: rnd.Int64N(5), until: until()}
				now.set.add(h)
				now.list = append(now.list, h)
			case op < 80:
				now.set.remove(now.list[at])
				now.list = slices.Delete(now.list, at, at+1)
			case op < 99:
				now.list[at] = now.set.edit(now.list[at], func(h *holder) { h.until, h.holds, h.meta = until(), h.holds+1, h.meta+"meta" })
			default:
				now.set.editAll(func(h *holder) { h.renewals++ })
				edited := slices.Collect(now.set.all)
				if !slices.EqualFunc(edited, now.list, func(a, b *holder) bool { return a.token == b.token && a.renewals == b.renewals+1 }) {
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
				got := map[uint64][2]*holder{}
				v.set.diff(now.set, func(was, is *holder) {
					if was != nil {
						got[was.token] = [2]*holder{was, is}
					} else {
						got[is.token] = [2]*holder{nil, is}
					}
				})
				if want := diffSlices(v.list, now.list); !maps.Equal(got, want) {
					t.Fatalf("seed %d, step %d: diff = %v, want %v", seed, step, got, want)
				}
			}
		}
		if most <= fewHolders {
			t.Errorf("seed %d never exceeds fewHolders, so the index is untested", seed)
		}
	}
}

func diffSlices(a, b []*holder) map[uint64][2]*holder {
	pairs := map[uint64][2]*holder{}
	for _, h := range a {
		pairs[h.token] = [2]*holder{h, nil}
	}
	for _, h := range b {
		pairs[h.token] = [2]*holder{pairs[h.token][0], h}
	}
	maps.DeleteFunc(pairs, func(_ uint64, p [2]*holder) bool { return p[0] == p[1] })
	return pairs
}

// compareHolders checks each query of a set against a scan of the list.
func compareHolders(s holders, list []*holder, rnd *rand.Rand) error {
	var sum totals
	var x expiries
	var expired []*holder
	var byToken, byOwner, byName, last, first *holder
	owner, session, now, token := fmt.Sprint("o", rnd.IntN(40)), fmt.Sprint("s", rnd.IntN(4)), rnd.Int64N(1000), uint64(1)
	if len(list) > 0 {
		first, last, token = list[0], list[len(list)-1], list[rnd.IntN(len(list))].token+rnd.Uint64N(2)
	}
	for _, h := range slices.Backward(list) {
		sum.add(h, 1)
		x.never, x.last = x.never || h.until == 0, max(x.last, h.until)
		if h.until != 0 && (x.first == 0 || h.until < x.first) {
			x.first = h.until
		}
		if h.until != 0 && h.until < now {
			expired = slices.Insert(expired, 0, h)
		}
		if h.token == token {
			byToken = h
		}
		if h.owner == owner {
			if byName = h; h.session == session {
				byOwner = h
			}
		}
	}
	for query, ok := range map[string]bool{
		"all": slices.Equal(slices.Collect(s.all), list), "expired": slices.Equal(slices.Collect(s.expired(now)), expired),
		"len": s.len() == len(list), "totals": s.totals() == sum, "expiries": s.expiries() == x, "first": s.first() == first, "last": s.last() == last,
		"byToken": s.byToken(token) == byToken, "byOwner": s.byOwner(owner, session) == byOwner, "byName": s.byName(owner) == byName,
	} {
		if !ok {
			return fmt.Errorf("%s is wrong with %d holders", query, len(list))
		}
	}
	return nil
}
