package client_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/clienttest"
	"phonond/scripts/harness/proctest"
)

// restrictedWorker is a cache of sums, whose user has the manual's rules for an application, less one command.
type restrictedWorker struct {
	*client.Cache[int]
	t        *testing.T
	operator *client.Client
	user     string // also the prefix of its keys
	command  string

	stored   atomic.Int64
	failing  atomic.Bool  // makes Execute fail
	reported atomic.Int64 // the calls of OnError that have named the command
	sent     atomic.Int64 // the calls of the command
}

// countingConn counts the occurrences of a text in what is written to it.
type countingConn struct {
	net.Conn
	text  string
	count *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.count.Add(int64(strings.Count(string(b), c.text)))
	return c.Conn.Write(b)
}

func newRestrictedWorker(t *testing.T, command string, soft time.Duration) *restrictedWorker {
	ctx := t.Context()
	w := &restrictedWorker{t: t, operator: clientWith(t, client.Config{}), user: rand.Text(), command: command}
	w.setRules("on", ">secret", "~"+w.user+"*", "+@all", "-@admin", "-@dangerous", "-"+command)
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return countingConn{Conn: conn, text: strings.ToUpper(command), count: &w.sent}, err
	}
	c := clientWith(t, client.Config{Username: w.user, Password: "secret", Dial: dial})
	p := must(c.OpenProcess(ctx, client.ProcessOptions{}))
	t.Cleanup(func() { p.Close(context.Background()) })
	w.Cache = must(client.NewCache(p, client.Update[int]{
		Merge: func(before, from int) int { return before + from },
		Execute: func(_ context.Context, _ string, _ client.Completion, n int) error {
			if w.failing.Load() {
				return errors.New("the database is down")
			}
			w.stored.Add(int64(n))
			return nil
		},
	}, client.CacheOptions{Prefix: w.user, Soft: soft, OnError: func(_ string, err error) {
		if w.isRefusal(err) {
			w.reported.Add(1)
		}
	}}))
	return w
}

func (w *restrictedWorker) setRules(rules ...string) {
	check(w.operator.Redis().ACLSetUser(w.t.Context(), w.user, rules...).Err())
}

func (w *restrictedWorker) isRefusal(err error) bool {
	return strings.Contains(fmt.Sprint(err), "NOPERM") && strings.Contains(fmt.Sprint(err), "'"+w.command+"'")
}

// abandon leaves a record in the cluster, as a worker does that dies.
func (w *restrictedWorker) abandon(name, payload string) {
	ctx := w.t.Context()
	p := must(w.operator.OpenProcess(ctx, client.ProcessOptions{}))
	must(p.Reference(ctx, w.user+name))
	must(w.operator.Do(ctx, "SET", w.user+name, payload))
	check(p.Close(ctx))
}

func (w *restrictedWorker) await(what string, count *atomic.Int64, want int64) {
	w.t.Helper()
	err := proctest.Within(w.t.Context(), proctest.Timeout, func() error {
		if got := count.Load(); got < want {
			return fmt.Errorf("%s: got %d, want %d", what, got, want)
		}
		return nil
	})
	if err != nil {
		w.t.Fatal(err)
	}
}

func TestBackgroundWorkNamesAMissingPermissionAndLosesNoUpdate(t *testing.T) {
	set := func(w *restrictedWorker) { check(w.Set(w.t.Context(), "a", 7)) }
	abandon := func(w *restrictedWorker) { w.abandon("a", "7") }
	for command, begin := range map[string]func(*restrictedWorker){
		"ref.merge":   set,
		"ref.records": abandon,
		"ref.claim":   abandon,
		"ref.fail": func(w *restrictedWorker) {
			w.failing.Store(true)
			set(w)
		},
	} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			began := time.Now()
			w := newRestrictedWorker(t, command, 10*time.Millisecond)
			begin(w)
			w.await("errors that name the command", &w.reported, 1)
			w.await("calls of the command", &w.sent, 3)
			if took := time.Since(began); took < time.Second/2 {
				t.Errorf("%d calls within %v, want pauses between them", w.sent.Load(), took)
			}

			w.failing.Store(false)
			w.setRules("+" + command)
			w.await("the stored sum", &w.stored, 7)
			if err := w.Close(t.Context()); err != nil || w.stored.Load() != 7 {
				t.Errorf("Close = %v with the sum %d, want 7", err, w.stored.Load())
			}
		})
	}
}

func TestFlushNamesAMissingPermissionAndKeepsTheUpdate(t *testing.T) {
	ctx, w := t.Context(), newRestrictedWorker(t, "ref.merge", time.Hour)
	check(w.Set(ctx, "a", 7))
	if err := w.ExpireAll(ctx); !errors.Is(err, client.ErrNotApplied) || !w.isRefusal(err) || w.Len() != 1 {
		t.Errorf("ExpireAll = %v with %d cached updates, want a refusal and 1", err, w.Len())
	}
	w.setRules("+ref.merge")
	if err := w.Close(ctx); err != nil || w.stored.Load() != 7 {
		t.Errorf("Close = %v with the sum %d, want 7", err, w.stored.Load())
	}
}

func TestFlushNamesAMissingPermissionForARecordThatWaits(t *testing.T) {
	ctx, w := t.Context(), newRestrictedWorker(t, "ref.claim", time.Hour)
	w.abandon("a", "3")
	w.await("errors that name the command", &w.reported, 1)
	check(w.Set(ctx, "a", 4))
	if err := w.ExpireAll(ctx); !errors.Is(err, client.ErrPending) || !w.isRefusal(err) {
		t.Errorf("ExpireAll = %v, want ErrPending with a refusal", err)
	}
	w.setRules("+ref.claim")
	if err := w.Close(ctx); err != nil || w.stored.Load() != 7 {
		t.Errorf("Close = %v with the sum %d, want 7", err, w.stored.Load())
	}
}

func TestCacheNamesACommandThatTheServerLacks(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"SESSION.OPEN":      "session",
		"SESSION.KEEPALIVE": []any{30_000, 0},
		"SESSION.CLOSE":     1,
		"REF.ACQUIRE":       []any{1, 1},
		"REF.MERGE":         clienttest.Error("ERR unknown command 'REF.MERGE'"),
		"REF.RECORDS":       clienttest.Error("ERR unknown command 'REF.RECORDS'"),
	})
	ctx, reports := t.Context(), make(chan error, 1)
	p := must(clientWith(t, client.Config{Addrs: []string{node.Addr}}).OpenProcess(ctx, client.ProcessOptions{}))
	defer p.Close(ctx)
	cache := must(client.NewCache(p, client.Update[int]{
		Merge:   func(before, from int) int { return before + from },
		Execute: func(context.Context, string, client.Completion, int) error { return nil },
	}, client.CacheOptions{Soft: time.Hour, OnError: func(_ string, err error) {
		select {
		case reports <- err:
		default:
		}
	}}))

	if err := <-reports; !strings.Contains(err.Error(), "unknown command 'REF.RECORDS'") {
		t.Errorf("OnError got %v, want the command", err)
	}
	check(cache.Set(ctx, "a", 7))
	err := cache.MergeAll(ctx)
	if !errors.Is(err, client.ErrNotApplied) || !strings.Contains(err.Error(), "'REF.MERGE'") || cache.Len() != 1 {
		t.Errorf("MergeAll = %v with %d cached updates, want the command and 1", err, cache.Len())
	}
}

func TestUserWithoutAPasswordIsNotTheDefaultUser(t *testing.T) {
	admin := clientWith(t, client.Config{})
	must(admin.Do(t.Context(), "ACL", "SETUSER", "reader", "on", "nopass", "+acl|whoami", "+@connection"))
	defer admin.Do(t.Context(), "ACL", "DELUSER", "reader")
	for user, want := range map[string]any{"reader": "reader", "nobody": nil} {
		c := must(client.New(client.Config{URL: "redis://" + user + "@" + cluster.Nodes()[0].RESP}))
		defer c.Close()
		if got, err := c.Do(t.Context(), "ACL", "WHOAMI"); got != want {
			t.Errorf("the user %s acts as %v (%v), want %v", user, got, err, want)
		}
	}
}
