package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// withTwoClusters runs a test with two clusters in virtual time: one that spreads its keys over two regions,
// and an empty one with a single region.
func withTwoClusters(t *testing.T, test func(t *testing.T, from, to *clustertest.Cluster)) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) {
		from, to := clustertest.New(t, twoByTwo...), clustertest.New(t, clustertest.Region{Name: "solo", Nodes: 3})
		from.Configure = clustertest.Spread
		from.StartAll()
		to.StartAll()
		test(t, from, to)
		from.Close()
		to.Close()
	})
}

// A SET NX string may be a lock, so it keeps its remaining TTL, unless it expired too long ago for a wrong clock to
// explain that.
func TestRestoreDoesNotReviveLongExpiredSetNXString(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		solo := clustertest.Region{Name: "solo", Nodes: 1}
		from := clustertest.New(t, solo)
		from.StartAll()
		old := from.Client("solo-1")
		old.MustDo("SET", "code", "123456", "NX", "EX", "60")
		old.MustDo("SET", "large", strings.Repeat("x", 2<<20), "NX", "EX", "60")
		old.MustDo("SET", "recent", "me", "NX", "EX", "600")
		old.MustDo("LOCK.ACQUIRE", "native", "me", "60000")
		file, _ := backuptest.Take(from, "solo-1")
		old.Close()
		from.Close()
		time.Sleep(time.Hour + 2*time.Minute)

		to := clustertest.New(t, solo)
		to.StartAll()
		defer to.Close()
		fresh := to.Client("solo-1")
		defer fresh.Close()
		j, done := backuptest.Job(to, "solo-1")
		defer done()
		if _, _, err := j.Restore(t.Context(), bytes.NewReader(file)); err != nil {
			t.Fatal(err)
		}
		for key, want := range map[string]int64{"code": 0, "large": 0, "recent": 1, "native": 1} {
			if got := fresh.Do("EXISTS", key).Int; got != want {
				t.Errorf("EXISTS %s = %d, want %d", key, got, want)
			}
		}
		if ttl := fresh.Do("TTL", "recent").Int; ttl < 590 {
			t.Errorf("TTL recent = %d, want the 600 s that it had left", ttl)
		}
	})
}

// TestRestoreIntoDifferentTopology checks that a restore keeps all keys and held locks, and that later fencing
// tokens are higher.
func TestRestoreIntoDifferentTopology(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		old, fresh := from.Client("west-1"), to.Client("solo-2")
		defer old.Close()
		defer fresh.Close()
		keys := from.Fill(old, 100_000)
		session := old.Do("SESSION.OPEN", "5000").Str
		held := old.Do("LOCK.ACQUIRE", "timed", "me", "10000").Elems[0].Int
		old.Do("LOCK.ACQUIRE", "leased", "me", "0", "SESSION", session)
		var file bytes.Buffer
		s, err := backuptest.Save(from, "west-2", &file)
		if err != nil || s.Keys() != int64(keys+2) {
			t.Fatalf("backup = %+v, %v; want all keys and both locks", s, err)
		}
		if at := old.Do("PHONON.STATUS").Field("last_backup").Int; at != s.TimeMs/1000 {
			t.Errorf("last_backup = %d, want %d", at, s.TimeMs/1000)
		}
		lost := old.Do("LOCK.ACQUIRE", "after", "me", "60000").Elems[0].Int // a token granted after the backup

		time.Sleep(11 * time.Second) // longer than the lock's TTL, which restarts at the restore
		j, done := backuptest.Job(to, "solo-1")
		defer done()
		r, begun, err := j.Restore(context.Background(), bytes.NewReader(file.Bytes()))
		if err != nil || !begun || r.Restored != s.Keys() {
			t.Fatalf("Restore = %+v, %v; want all keys restored", r, err)
		}
		to.CheckFilled(fresh, keys)
		for _, lock := range []string{"timed", "leased"} {
			if v := fresh.Do("LOCK.ACQUIRE", lock, "other", "1000"); v.Kind == resp.Array {
				t.Errorf("restored lock %s was granted to another owner: %+v", lock, v)
			}
		}
		if v := fresh.Do("LOCK.CHECK", "timed", fmt.Sprint(held)); v.Int == 0 {
			t.Error("the holder's token is no longer valid")
		}
		if v := fresh.Do("LOCK.ACQUIRE", "new", "me", "1000").Elems[0].Int; v <= lost {
			t.Errorf("token %d is not above the earlier token %d", v, lost)
		}
		to.Wait("the restored session's lock to expire", func() bool {
			return fresh.Do("LOCK.ACQUIRE", "leased", "other", "1000").Kind == resp.Array
		})
		if _, begun, err := j.Restore(context.Background(), bytes.NewReader(file.Bytes())); begun || err == nil ||
			!strings.Contains(err.Error(), "the cluster is not empty") {
			t.Errorf("second Restore = %v, want an error that the cluster is not empty", err)
		}
		to.CheckDigests()
	})
}

// failingReader fails after a number of bytes.
type failingReader struct {
	*bytes.Reader
	left int
}

var errBroken = errors.New("the disk is broken")

func (b *failingReader) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	b.left -= n
	if b.left < 0 {
		return 0, errBroken
	}
	return n, err
}

// TestInterruptedRestoreStaysInvisible checks that clients never see a partial restore, and that the next
// restore starts over.
func TestInterruptedRestoreStaysInvisible(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		old, fresh := from.Client("east-1"), to.Client("solo-3")
		defer old.Close()
		defer fresh.Close()
		from.Fill(old, 100_000)
		old.Do("RPUSH", "list", "a", "b")
		var file bytes.Buffer
		s, err := backuptest.Save(from, "east-1", &file)
		if err != nil {
			t.Fatal(err)
		}
		j, done := backuptest.Job(to, "solo-1")
		defer done()
		half := func() {
			t.Helper()
			in := &failingReader{bytes.NewReader(file.Bytes()), file.Len() * 3 / 2} // Restore reads the file twice; fail halfway through the second pass
			if _, begun, err := j.Restore(context.Background(), in); !begun || !errors.Is(err, errBroken) {
				t.Fatal(err)
			}
			for _, args := range [][]string{{"GET", "key-1"}, {"SET", "a", "b"}, {"BLPOP", "list", "1"}, {"LOCK.ACQUIRE", "l", "me", "1000"}} {
				if v := fresh.Do(args...); !strings.HasPrefix(v.Str, "LOADING phonond is restoring a backup") {
					t.Errorf("%v: %+v", args, v)
				}
			}
			if v := fresh.Do("PHONON.STATUS").Field("warnings"); len(v.Elems) == 0 || !strings.Contains(v.Elems[0].Str, "phononctl restore --cancel") {
				t.Errorf("warnings = %+v, want advice to cancel the restore", v)
			}
		}
		half()
		if v := fresh.Do("PHONON.RESTORE", "CANCEL"); v.Str != "OK" {
			t.Fatal(v.Str)
		}
		if v := fresh.Do("DBSIZE"); v.Int != 0 {
			t.Errorf("DBSIZE after CANCEL = %d, want 0", v.Int)
		}
		half()
		to.Crash("solo-2") // the restore's ID is replicated, so it survives a restart
		if _, _, err := j.Restore(context.Background(), bytes.NewReader(file.Bytes())); err == nil ||
			!strings.Contains(err.Error(), "have not confirmed that they will reject clients during the restore: solo-2") {
			t.Errorf("Restore with a node down = %v, want an error that names solo-2", err)
		}
		to.Start("solo-2")
		to.WaitReady("solo-2")
		to.Wait("the restore to succeed", func() bool {
			r, _, err := j.Restore(context.Background(), bytes.NewReader(file.Bytes()))
			return err == nil && r.Restored == s.Keys()
		})
		if v := fresh.Do("DBSIZE"); v.Int != s.Keys() {
			t.Errorf("%d keys, want %d", v.Int, s.Keys())
		}
		if v := fresh.Do("LLEN", "list"); v.Int != 2 {
			t.Errorf("LLEN list = %d, want 2", v.Int)
		}
		to.CheckDigests()
	})
}

// hookedReader calls f after a number of bytes.
type hookedReader struct {
	*bytes.Reader
	left int
	f    func()
}

func (h *hookedReader) Read(p []byte) (int, error) {
	n, err := h.Reader.Read(p)
	h.left -= n
	if h.left < 0 && h.f != nil {
		h.f()
		h.f = nil
	}
	return n, err
}

// TestCancelDuringRestoreIsAtomic checks that either the cancellation wins and no key remains, or the restore
// wins and all do. A backup during the restore must fail, because it could replace a good one.
func TestCancelDuringRestoreIsAtomic(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		old, fresh := from.Client("east-1"), to.Client("solo-3")
		defer old.Close()
		defer fresh.Close()
		keys := from.Fill(old, 100_000)
		var file bytes.Buffer
		if _, err := backuptest.Save(from, "east-1", &file); err != nil {
			t.Fatal(err)
		}
		j, done := backuptest.Job(to, "solo-1")
		defer done()
		wins := map[bool]int{}
		for part := 2; part < 10; part++ { // the later the cancellation, the more likely the restore wins
			cancelled := make(chan string, 1)
			in := &hookedReader{
				Reader: bytes.NewReader(file.Bytes()),
				left:   file.Len() * (10 + part) / 10, // Restore reads the file twice; cancel during the second pass
				f: func() {
					if _, err := backuptest.Save(to, "solo-2", io.Discard); err == nil || !strings.Contains(err.Error(), "data is incomplete") {
						t.Errorf("backup during a restore = %v, want an incomplete-data error", err)
					}
					go func() { cancelled <- fresh.Do("PHONON.RESTORE", "CANCEL").Str }()
				},
			}
			_, begun, err := j.Restore(context.Background(), in)
			reply, want := <-cancelled, 0
			if err == nil {
				want = keys
			} else if begun || !strings.Contains(err.Error(), "it was cancelled") {
				t.Errorf("Restore: begun = %v, error %v; want a cancellation", begun, err)
			}
			if v := fresh.Do("DBSIZE"); v.IsError() || v.Int != int64(want) || (reply == "OK") != (err != nil) {
				t.Errorf("restore: %v, cancel: %s; %d keys, want %d %s", err, reply, v.Int, want, v.Str)
			}
			wins[err == nil]++
			fresh.Do("FLUSHALL")
		}
		t.Logf("the restore won %d times, the cancel %d times", wins[true], wins[false])
	})
}

// TestOnlyOneConcurrentRestoreSucceeds checks that one of several restores wins and no key is restored twice.
//
//test:long
func TestOnlyOneConcurrentRestoreSucceeds(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		old, fresh := from.Client("east-1"), to.Client("solo-3")
		defer old.Close()
		defer fresh.Close()
		from.Fill(old, 100_000)
		old.Do("RPUSH", "list", "a", "b")
		var file bytes.Buffer
		s, err := backuptest.Save(from, "east-1", &file)
		if err != nil {
			t.Fatal(err)
		}
		for late := range 10 {
			var errs [2]error
			var wg sync.WaitGroup
			for i := range errs {
				wg.Go(func() {
					time.Sleep(time.Duration(i*late) * 5 * time.Millisecond)
					j, done := backuptest.Job(to, fmt.Sprint("solo-", i+1))
					defer done()
					_, _, errs[i] = j.Restore(context.Background(), bytes.NewReader(file.Bytes()))
				})
			}
			wg.Wait()
			if (errs[0] == nil) == (errs[1] == nil) {
				t.Errorf("restores %d ms apart returned %v and %v, want exactly one to succeed", 5*late, errs[0], errs[1])
			}
			if keys, list := fresh.Do("DBSIZE"), fresh.Do("LLEN", "list"); keys.Int != s.Keys() || list.Int != 2 {
				t.Errorf("%d keys, want %d; the list has %d elements %s", keys.Int, s.Keys(), list.Int, keys.Str)
			}
			fresh.Do("FLUSHALL")
		}
	})
}

// hookedBuffer calls f between the first and the second write.
type hookedBuffer struct {
	bytes.Buffer
	f func()
}

func (b *hookedBuffer) Write(p []byte) (int, error) {
	if b.f != nil && b.Len() > 0 {
		b.f()
		b.f = nil
	}
	return b.Buffer.Write(p)
}

// TestBackupSurvivesLeadershipTransfer checks that a backup keeps reading from the node that led the group when
// it started, and fails if that node crashes.
func TestBackupSurvivesLeadershipTransfer(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, clustertest.Spread, func(t *testing.T, c *clustertest.Cluster) {
		client := c.Client("east-2")
		defer client.Close()
		keys := c.Fill(client, 100_000)
		c.Transfer("east", "east-1")
		file := hookedBuffer{f: func() {
			client.Do("FLUSHALL")
			c.Transfer("east", "east-2")
		}}
		if s, err := backuptest.Save(c, "east-2", &file); err != nil || s.Keys() != int64(keys) {
			t.Errorf("%+v, %v: want the keys of all regions as they were at the start", s, err)
		}
		if keys != c.Fill(client, 100_000) {
			t.Fatal("fill wrote a different number of keys")
		}
		c.Transfer("east", "east-1")
		file = hookedBuffer{f: func() { c.Crash("east-1") }}
		if s, err := backuptest.Save(c, "east-2", &file); err == nil || !strings.Contains(err.Error(), `is gone from node "east-1"`) {
			t.Errorf("backup during a crash of its source = %+v, %v; want an error that names east-1", s, err)
		}
		c.Start("east-1")
		c.WaitReady("east-1")
	}, twoByTwo...)
}
