package fsm

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// The stored entries of release 0.2 have TOKEN.RAISE.
func TestReplayOfTokenRaise(t *testing.T) {
	harnessAtLevel(t, unlogged).runSteps([]any{
		"LOCK.ACQUIRE a me 5000", "*3 :#1 :5000 :1",
		"TOKEN.RAISE #500", ":#500",
		"LOCK.ACQUIRE b me 5000", "*3 :#501 :5000 :1",
		"TOKEN.RAISE #20", ":#501", // the counter never goes back
		"LOCK.ACQUIRE c me 5000", "*3 :#502 :5000 :1",
		"TOKEN.RAISE many", "-ERR the fencing token must be a non-negative integer",
		// Rejected tokens: they belong to the next epoch, or leave too few tokens for later grants.
		"TOKEN.RAISE 562949953421312",
		"-ERR cannot raise fencing tokens to 562949953421312: it is too far above the latest token, #502",
		"TOKEN.RAISE 562949953421311",
		"-ERR cannot raise fencing tokens to 562949953421311: it is too far above the latest token, #502",
	})
}

// After any sequence of recoveries, migrations and restores, each new token must exceed all that clients may
// have seen.
func TestFencingTokensIncreaseAcrossRecoveryAndRestore(t *testing.T) {
	for seed := range uint64(20) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		r, last := newHarness(t), uint64(0)
		above := func(token uint64) {
			t.Helper()
			if v := r.do(RaiseTokens, tok(token)); v.Str != "OK" {
				t.Fatal(v)
			}
		}
		for range 30 {
			what, epoch := rnd.IntN(7), r.m.Epoch()
			switch what {
			case 5: // the lost replicas have issued tokens for a minute
				last += 50_000_000
				r.m.BeginEpoch(Recovery{Wall: r.m.wall + 60_000})
			case 6: // the recovered replica missed a migration, after which the lost replicas issued tokens
				known := last + 1<<tokenBits
				last = known + 50_000_000
				r.m.BeginEpoch(Recovery{Known: known, Wall: r.m.wall + 60_000})
			case 0:
				r.m.BeginEpoch(Recovery{})
			case 1: // the recovered replica missed a migration from a group with higher tokens
				last += 1 << tokenBits
				r.m.BeginEpoch(Recovery{Known: last})
			case 2: // the tokens of the epoch are used up
				last |= 1<<tokenBits - 1
				above(last)
			case 3: // the keys are restored into a new cluster
				token, err := TokensAbove(TokensSince(r.m.LastToken(), time.Hour))
				if err != nil {
					t.Fatal(err)
				}
				r = newHarness(t)
				above(token)
			case 4:
				above(1) // raising the counter to an already issued token must change nothing
			}
			if recovered := what < 2 || what > 4; what != 3 && r.m.Epoch() < epoch || recovered && r.m.Epoch() == epoch {
				t.Fatalf("seed %d: operation %d changed epoch %d to %d", seed, what, epoch, r.m.Epoch())
			}
			r.m = restored(t, r.m)
			for range 3 {
				got := uint64(r.do("LOCK.ACQUIRE", tok(last), "me", "1000").Elems[0].Int)
				if got <= last {
					t.Fatalf("seed %d: token %d is not above %d after operation %d", seed, got, last, what)
				}
				last = got
			}
		}
		if want := uint64(1) << 54; last > want {
			t.Errorf("seed %d: 30 operations raised the token to %d, want at most 2^54", seed, last)
		}
	}
}

// A cluster that is built later, and knows nothing of this one, must start above all its tokens.
func TestTokensStayBelowWallTimeThroughRecoveriesAndRestores(t *testing.T) {
	r := newHarness(t)
	first, unused := FirstToken(r.m, r.m.wall)
	r.do(RaiseTokens, tok(first))
	if _, again := FirstToken(r.m, r.m.wall+1000); !unused || again {
		t.Fatalf("the group is unused before its first token: %t, and after it: %t", unused, again)
	}
	last := first
	for i := range 100 {
		r.idle(60_000)
		if i%2 == 0 {
			r.m.BeginEpoch(Recovery{Known: last, Wall: r.m.wall + 5000})
		} else {
			floor, _ := TokensAfterRestore(TokensSince(last, time.Minute), time.UnixMilli(r.m.wall))
			r.do(RaiseTokens, tok(floor))
		}
		r.idle(5001)
		token := uint64(r.do("LOCK.ACQUIRE", tok(last), "me", "1000").Elems[0].Int)
		if rebuilt, _ := FirstToken(newHarness(t).m, r.m.wall); token <= last || token >= rebuilt {
			t.Fatalf("step %d: token %d, want between %d and a new cluster's first, %d", i, token, last, rebuilt)
		}
		last = token
	}
}

func TestWrongClockNeitherRepeatsNorUsesUpTokens(t *testing.T) {
	for _, wall := range []int64{0, testWall - 1, 1 << 60} {
		r := newHarness(t)
		r.do(RaiseTokens, tok(tokenAt(testWall)))
		r.m.BeginEpoch(Recovery{Wall: wall})
		first, _ := FirstToken(newHarness(t).m, wall)
		if want := (tokenAt(testWall)>>tokenBits + 1) << tokenBits; r.m.LastToken() != want || first >= 1<<53 {
			t.Errorf("wall time %d: a recovery continues at %d, want %d; a new group starts at %d", wall, r.m.LastToken(), want, first)
		}
	}
}

// A backup is restored, used for a while, and restored again. The second restore must issue higher tokens.
func TestSecondRestoreOfBackupGetsHigherTokens(t *testing.T) {
	const backup = 5<<tokenBits + 1000
	first, err := TokensAbove(TokensSince(backup, time.Hour))
	again, err2 := TokensAbove(TokensSince(backup, time.Hour+time.Minute))
	if busy := first + 500_000*60; err != nil || err2 != nil || again <= busy {
		t.Errorf("second restore starts at token %d, want above %d; errors %v, %v", again, busy, err, err2)
	}
	// A backup dated in the future means that a clock is wrong.
	if early, _ := TokensAbove(TokensSince(backup, -time.Hour)); early <= backup {
		t.Errorf("with a negative backup age, restore starts at token %d, want above the backup's", early)
	}
	if token, err := TokensAbove(1<<63 - 1); err == nil {
		t.Errorf("TokensAbove(MaxInt64) = %d, want an error", token)
	}
}

// After a group is recovered, no earlier token is valid. Each lock still excludes other clients until its
// holder must have noticed the loss.
func TestNewEpochInvalidatesFencingTokens(t *testing.T) {
	r := newHarness(t)
	r.clock = 1000
	r.do("SESSION.PUT", "s@eu", "5000", "me", "-", "cli", "-", "0")
	grants := map[string]string{}
	for key, claim := range map[string][]string{
		"timed":   {"LOCK.ACQUIRE", "timed", "me", "60000"},
		"session": {"LOCK.ACQUIRE", "session", "me", "0", "SESSION", "s@eu"},
		"brief":   {"LOCK.ACQUIRE", "brief", "me", "3000", "SESSION", "s@eu"},
		"permits": {"SEM.ACQUIRE", "permits", "me", "0", "LIMIT", "1", "SESSION", "s@eu"},
	} {
		grants[key] = tok(uint64(r.do(claim...).Elems[0].Int))
	}
	r.do("SET", "plain", "random", "NX", "PX", "60000")
	grants["plain"] = tok(uint64(r.do("LOCK.ACQUIRE", "plain", "random", "60000").Elems[0].Int))

	r.m.BeginEpoch(Recovery{})
	for key, token := range grants {
		if v := r.do("LOCK.CHECK", key, token); v.Int != 0 {
			t.Errorf("%s: the old token is valid", key)
		}
		if v := r.do("LOCK.RENEW", key, token, "1000"); v.Int != 0 {
			t.Errorf("%s: the old token renews the grant", key)
		}
	}
	wantReply(t, r.do("LOCK.ACQUIRE", "timed", "other", "1000"), resp.NullArray)
	if v := r.do("LOCK.ACQUIRE", "timed", "me", "1000"); len(v.Elems) != 3 || tok(uint64(v.Elems[0].Int)) == grants["timed"] {
		t.Errorf("reacquiring after recovery = %v, want a new token", v)
	}
	wantReply(t, r.do("GET", "plain"), resp.Str("random"))
	if v := r.do("SESSION.ALIVE", "s@eu"); len(v.Elems) < 2 || v.Elems[1].Int == 0 {
		t.Errorf("SESSION.ALIVE = %v, want a nonzero loss count", v)
	}
	for _, step := range []struct {
		clock int64
		held  []string
	}{
		{4000, []string{"brief", "session", "permits", "timed"}},
		{4001, []string{"session", "permits", "timed"}},
		{6000, []string{"session", "permits", "timed"}},
		{6001, []string{"timed"}},
		{61000, []string{"timed"}},
		{61001, nil},
	} {
		r.clock = step.clock
		r.apply()
		for _, key := range []string{"brief", "session", "permits", "timed"} {
			if held := r.do("EXISTS", key).Int == 1; held != slices.Contains(step.held, key) {
				t.Errorf("%s at clock %d: held = %v, want the opposite", key, step.clock, held)
			}
		}
	}
}
