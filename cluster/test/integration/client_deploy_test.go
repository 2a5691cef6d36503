package integration

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/admin"
)

// The records of two versions of a program. The second adds a nested field.
type (
	statsV1 struct{ Day struct{ Views int } }
	statsV2 struct{ Day struct{ Views, Clicks int } }
)

// deploy has the callbacks of both versions, and the totals that they have stored.
type deploy struct{ views, clicks atomic.Int64 }

func (d *deploy) v1() client.Update[statsV1] {
	return client.Update[statsV1]{
		Merge: func(a, b statsV1) statsV1 { a.Day.Views += b.Day.Views; return a },
		Execute: func(_ context.Context, _ string, _ client.Completion, s statsV1) error {
			d.views.Add(int64(s.Day.Views))
			return nil
		},
	}
}

func (d *deploy) v2() client.Update[statsV2] {
	return client.Update[statsV2]{
		Merge: func(a, b statsV2) statsV2 { a.Day.Views += b.Day.Views; a.Day.Clicks += b.Day.Clicks; return a },
		Execute: func(_ context.Context, _ string, _ client.Completion, s statsV2) error {
			d.views.Add(int64(s.Day.Views))
			d.clicks.Add(int64(s.Day.Clicks))
			return nil
		},
	}
}

// cacheWith returns the cache of a new process, with an update for the name "a" given as JSON.
func cacheWith[T any](t *testing.T, c *Cluster, u client.Update[T], o client.CacheOptions, update string) (*client.Cache[T], *client.Client) {
	t.Helper()
	cl, p := c.openProcess(client.ProcessOptions{})
	cache, err := client.NewCache(p, u, quiet(o))
	var value T
	if err == nil {
		err = errors.Join(json.Unmarshal([]byte(update), &value), cache.Set(context.Background(), "a", value))
	}
	if err != nil {
		t.Fatal(err)
	}
	return cache, cl
}

func TestOldWorkerNeverDropsNewField(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		for _, customCodec := range []bool{false, true} {
			d, o := &deploy{}, client.CacheOptions{Type: "stats", MaxAttempts: 1}
			u := d.v1()
			if customCodec {
				u.Encode = func(s statsV1) ([]byte, error) { return json.Marshal(s) }
				u.Decode = func(b []byte) (s statsV1, err error) { err = json.Unmarshal(b, &s); return s, err }
			}
			older, olderClient := cacheWith(t, c, u, o, `{"Day": {"Views": 1}}`)
			newer, newerClient := cacheWith(t, c, d.v2(), o, `{"Day": {"Views": 10, "Clicks": 5}}`)
			if err := newer.ExpireAll(ctx); err != nil {
				t.Fatal(err)
			}
			if err := older.ExpireAll(ctx); older.Len() != 0 || errors.Is(err, client.ErrDeadLetter) {
				t.Errorf("the older worker has not merged: %v", err)
			}
			c.Wait("the records to be stored", func() bool { return olderClient.Redis().DBSize(ctx).Val() == 0 })
			if d.views.Load() != 11 || d.clicks.Load() != 5 {
				t.Errorf("custom codec %t: %d views and %d clicks are stored, want 11 and 5",
					customCodec, d.views.Load(), d.clicks.Load())
			}
			olderClient.Close()
			newerClient.Close()
		}
	}, oneNode)
}

func TestRetiredFieldIsDropped(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := &deploy{}
		cache, cl := cacheWith(t, c, d.v1(), client.CacheOptions{RetiredFields: []string{"Day.Clicks"}}, `{"Day": {"Views": 1}}`)
		defer cl.Close()
		cl.Redis().Set(context.Background(), "phonon_a", `{"Day": {"Views": 10, "Clicks": 5}}`, 0)
		if err := cache.Close(context.Background()); err != nil || d.views.Load() != 11 {
			t.Errorf("Close = %v with %d of 11 views stored", err, d.views.Load())
		}
	}, oneNode)
}

func TestUnnamedTypesWithOnePrefixAreStoredSeparately(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		a, b, o := &deploy{}, &deploy{}, client.CacheOptions{Prefix: "stats."}
		first, firstClient := cacheWith(t, c, a.v1(), o, `{"Day": {"Views": 1000}}`)
		defer firstClient.Close()
		second, secondClient := cacheWith(t, c, b.v2(), o, `{"Day": {"Views": 1}}`)
		defer secondClient.Close()
		if err := errors.Join(first.ExpireAll(ctx), second.ExpireAll(ctx)); err != nil || a.views.Load() != 1000 || b.views.Load() != 1 {
			t.Errorf("flush = %v with %d and %d views stored, want 1000 and 1", err, a.views.Load(), b.views.Load())
		}
	}, oneNode)
}

func TestNamedTypesWithOnePrefixNeverMerge(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		a, b, o := &deploy{}, &deploy{}, client.CacheOptions{Prefix: "stats.", Hard: 5 * time.Second}
		first, firstClient := cacheWith(t, c, a.v1(), o, `{"Day": {"Views": 1000}}`)
		defer firstClient.Close()
		o.Type = "clicks"
		second, secondClient := cacheWith(t, c, b.v2(), o, `{"Day": {"Views": 1}}`)
		defer secondClient.Close()
		if err := errors.Join(first.ExpireAll(ctx), second.ExpireAll(ctx)); !errors.Is(err, client.ErrRecord) || second.Len() != 1 {
			t.Errorf("flush = %v with %d updates left, want ErrRecord and 1", err, second.Len())
		}
		c.Wait("each type's record to be stored", func() bool { return a.views.Load() == 1000 && b.views.Load() == 1 })
	}, oneNode)
}

func TestRecordWhoseDecodePanicsBecomesDeadLetter(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		stored := &recorder{}
		u := stored.update()
		u.Encode = func(r record) ([]byte, error) { return []byte(strings.Join(r, " ")), nil }
		u.Decode = func(b []byte) (record, error) {
			if string(b) == "poison" {
				panic("boom")
			}
			return strings.Fields(string(b)), nil
		}
		w := c.worker(t, &commitTap{}, u, quiet(client.CacheOptions{}))
		defer w.cl.Close()
		w.do("SET", "phonon_a", "poison")
		w.set("a", "1")
		err := w.ExpireAll(context.Background())
		if dead := w.records(admin.RecordDead); !errors.Is(err, client.ErrDeadLetter) || len(dead) != 1 || dead[0].Bytes != 6 || stored.got() != "a:1" {
			t.Errorf("flush = %v; dead letters: %+v", err, dead)
		}
	}, oneNode)
}

func TestSetDoesNotKeepCallersMemory(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		stored := &recorder{}
		w := c.worker(t, &commitTap{}, stored.update(), client.CacheOptions{})
		defer w.cl.Close()
		buffer := []string{"1"}
		w.set("a", buffer...)
		buffer[0] = "2"
		w.set("a", buffer...)
		w.flush()
		if got := stored.got(); got != "a:1+2" {
			t.Errorf("stored %q, want a:1+2", got)
		}
	}, oneNode)
}
