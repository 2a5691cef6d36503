package fsm

import (
	"math/rand/v2"
	"testing"
	"time"
)

// Nodes of release 0.2 propose TOKEN.RAISE, so every release must apply it in the same way.
func TestTokensOfRelease02(t *testing.T) {
	play(t, []any{
		"LOCK.ACQUIRE a me 5000", "*3 :#1 :5000 :1",
		"TOKEN.RAISE #500", ":#500",
		"LOCK.ACQUIRE b me 5000", "*3 :#501 :5000 :1",
		"TOKEN.RAISE #20", ":#501", // the counter never goes back
		"LOCK.ACQUIRE c me 5000", "*3 :#502 :5000 :1",
		"TOKEN.RAISE many", "-ERR the token is not a number",
		// Such a token would belong to the next epoch, or leave none for later grants.
		"TOKEN.RAISE 562949953421312", "-ERR the token 562949953421312 is too high to go on from: this cluster is at #502",
		"TOKEN.RAISE 562949953421311", "-ERR the token 562949953421311 is too high to go on from: this cluster is at #502",
	})
}

// After any sequence of recoveries, migrations and restores, each new token must exceed all that clients may
// have seen.
func TestTokensRise(t *testing.T) {
	for seed := range uint64(20) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		r, last := newRig(t), uint64(0)
		above := func(token uint64) {
			t.Helper()
			if v := r.do(RaiseTokens, tok(token)); v.Str != "OK" {
				t.Fatal(v)
			}
		}
		for range 30 {
			what := rnd.IntN(5)
			switch what {
			case 0:
				r.m.BeginEpoch(0)
			case 1: // the recovered replica missed a migration from a group with higher tokens
				last += 1 << tokenBits
				r.m.BeginEpoch(last)
			case 2: // the tokens of the epoch are used up
				last |= 1<<tokenBits - 1
				above(last)
			case 3: // the keys are restored into a new cluster
				token, err := TokensAbove(TokensSince(r.m.LastToken(), time.Hour))
				if err != nil {
					t.Fatal(err)
				}
				r = newRig(t)
				above(token)
			case 4:
				above(1) // a lower token changes nothing
			}
			for range 3 {
				got := uint64(r.do("LOCK.ACQUIRE", tok(last), "me", "1000").Elems[0].Int)
				if got <= last {
					t.Fatalf("seed %d: token %d after %d, after operation %d", seed, got, last, what)
				}
				last = got
			}
		}
		if want := uint64(1) << 54; last > want {
			t.Errorf("seed %d: 30 operations have used the tokens up to %d", seed, last)
		}
	}
}

// Clients use a restored cluster for a while, and then the same backup is restored again.
func TestRestoredTwice(t *testing.T) {
	const backup = 5<<tokenBits + 1000
	first, err := TokensAbove(TokensSince(backup, time.Hour))
	again, err2 := TokensAbove(TokensSince(backup, time.Hour+time.Minute))
	if busy := first + 500_000*60; err != nil || err2 != nil || again <= busy {
		t.Errorf("the tokens begin above %d, after %d was given; %v, %v", again, busy, err, err2)
	}
	if early, _ := TokensAbove(TokensSince(backup, -time.Hour)); early <= backup { // a negative age means that one of the clocks is wrong
		t.Errorf("the tokens begin above %d", early)
	}
	if token, err := TokensAbove(1<<63 - 1); err == nil {
		t.Errorf("a cluster begins above %d, and has no tokens left", token)
	}
}
