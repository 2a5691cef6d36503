//go:build unix

package main

import (
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"phonond/client/clienttest"
)

func TestAdviceForFullMemoryLeadsToLeakedSessions(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	ctx := t.Context()
	c := redis.NewClient(&redis.Options{Addr: r.addr, ReadTimeout: -1})
	defer c.Close()
	p := c.Pipeline()
	for range 5000 {
		p.Do(ctx, "SESSION.OPEN", 3600_000, "NAME", "app")
	}
	p.Do(ctx, "SESSION.OPEN", 3600_000, "NAME", "app2")
	p.ConfigSet(ctx, "maxmemory", "1mb")
	_, err := p.Exec(ctx)
	mustSucceed(t, err)

	ctl := func(args string) string {
		_, stdout, stderr := run(append([]string{"--addr", r.addr}, strings.Fields(args)...)...)
		return strings.Join(strings.Fields(stdout+stderr), " ")
	}
	r.until("status to name the sessions", func() bool { return strings.Contains(ctl("status"), "its 5001 sessions") })
	for _, step := range [][2]string{
		{"sessions", "app (5000)"},
		{"sessions close --holder app", "no confirmation"},
		{"sessions close --holder= --older 1ms --yes", "--holder is empty"},
		{"sessions close --older -1s --yes", "negative"},
		{"sessions close 1f --holder app --yes", "either"},
		{"sessions close --holder app --older 1h --yes", "Closed 0 sessions"},
		{"sessions close --holder app --yes", "Closed 5000 sessions"},
		{"sessions close --holder 127.0.0.1 --yes", "Closed 1 session."},
	} {
		if got := ctl(step[0]); !strings.Contains(got, step[1]) {
			t.Fatalf("%s ends with %q, want %q", step[0], got[max(len(got)-300, 0):], step[1])
		}
	}
}

func TestClosingASessionStartsItsLockDelays(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	ctx, c := t.Context(), r.client.Redis()
	for _, key := range []string{"by-id", "by-holder"} {
		id, err := c.Do(ctx, "SESSION.OPEN", 3600_000, "NAME", key).Text()
		mustSucceed(t, err)
		mustSucceed(t, c.Do(ctx, "LOCK.ACQUIRE", key, "first", 0, "SESSION", id, "DELAY", 3600_000).Err())
		selection := map[string]string{"by-id": id, "by-holder": "--holder=" + key}[key]
		if code, _, stderr := run("--addr", r.addr, "sessions", "close", selection, "--yes"); code != exitOK {
			t.Fatalf("%s: exit code %d: %s", key, code, stderr)
		}
		if l, err := r.client.Admin().Lock(ctx, key); err != nil || len(l.Holders) > 0 {
			t.Errorf("%s: LOCK.INFO = %+v, %v; want a lock in its delay", key, l, err)
		}
		if err := c.Do(ctx, "LOCK.ACQUIRE", key, "next", 1000).Err(); err != redis.Nil {
			t.Errorf("%s: LOCK.ACQUIRE during the delay: error %v, want nil as the reply", key, err)
		}
	}
}

func TestClosingOnlySomeSessionsHasItsOwnExitCode(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"SESSION.LIST":           l{m{"id", "1f", "name", "app"}, m{"id", "2f", "name", "app"}},
		"SESSION.CLOSE 1f FORCE": 1,
		"SESSION.CLOSE 2f FORCE": clienttest.Error("NOPERM no permissions"),
	})
	expect(t, "", "sessions close --holder app --yes --addr "+node.Addr, exitPartial, "closed at least 1 of 2")
}
