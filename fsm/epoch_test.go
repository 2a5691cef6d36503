package fsm

import (
	"slices"
	"testing"

	"phonond/redisproto/resp"
)

// After a group is recovered, no earlier token is valid. Each lock still excludes other clients until its
// holder must have noticed the loss.
func TestNewEpochEndsGrants(t *testing.T) {
	r := newRig(t)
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

	r.m.BeginEpoch(0)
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
		t.Errorf("the holder of a lock asks for it again: %v", v)
	}
	wantReply(t, r.do("GET", "plain"), resp.Str("random"))
	if v := r.do("SESSION.ALIVE", "s@eu"); len(v.Elems) < 2 || v.Elems[1].Int == 0 {
		t.Errorf("the session is not told of its loss: %v", v)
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
				t.Errorf("%s is held at %d: %v", key, step.clock, held)
			}
		}
	}
}
