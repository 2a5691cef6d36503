package backup_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/client"
	"phonond/cluster/config"
	restore "phonond/cluster/internal/commands/backup"
	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// inPlaceRestore is an in-place restore through a node.
type inPlaceRestore struct {
	*clustertest.Cluster
	file   []byte
	prefix string
	saved  bytes.Buffer // the backup of the keys that were replaced
}

func (r *inPlaceRestore) save(write func(io.Writer) error) error {
	r.saved.Reset()
	return write(&r.saved)
}

func (r *inPlaceRestore) run(to string) (backup.Replacement, bool, error) {
	j, done := backuptest.Job(r.Cluster, to)
	defer done()
	return j.Replace(context.Background(), bytes.NewReader(r.file), r.prefix, false, r.save)
}

// withBackup runs a test with a three-node cluster that has keys with values of the given size, and a backup of
// them.
func withBackup(t *testing.T, size int, test func(t *testing.T, c *clustertest.Cluster, admin *clustertest.Client, file []byte)) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("solo-1")
		defer admin.Close()
		c.WaitLevel(admin)
		c.Fill(admin, size)
		file, _ := backuptest.Take(c, "solo-1")
		test(t, c, admin, file)
	}, clustertest.Region{Name: "solo", Nodes: 3})
}

// TestRestoreInPlaceKeepsLocks restores deleted keys while clients keep working. No client may lose a lock or
// block forever.
func TestRestoreInPlaceKeepsLocks(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, clustertest.Spread, func(t *testing.T, c *clustertest.Cluster) {
		admin, blocked := c.Client("east-1"), c.Client("west-2")
		defer admin.Close()
		defer blocked.Close()
		c.WaitLevel(admin)
		keys := c.Fill(admin, 500)
		admin.Do("SET", "key-more", "text")
		admin.Do("LOCK.ACQUIRE", "released since", "me", "0")
		file, _ := backuptest.Take(c, "east-2")
		r := &inPlaceRestore{Cluster: c, file: file}

		admin.Do("FLUSHALL")
		admin.Do("SET", "key-1", "new")
		admin.Do("SET", "other", "new")
		session := admin.Do("SESSION.OPEN", "5000").Str
		held := admin.Do("LOCK.ACQUIRE", "leased", "me", "0", "SESSION", session).Elems[0].Int
		admin.Do("SET", "key-2", "mine", "NX", "EX", "1000")
		waits := make(chan resp.Value, 1)
		go func() { waits <- blocked.Do("BLPOP", "queue", "0") }()
		synctest.Wait()

		got, _, err := r.run("west-1")
		if err != nil {
			t.Fatal(err)
		}
		if v := <-waits; !strings.HasPrefix(v.Str, "LOADING") {
			t.Errorf("blocked BLPOP = %+v, want LOADING", v)
		}
		if got.Kept != 2 || len(got.Places) != 2 || got.Places[0].Deleted+got.Places[1].Deleted != 2 || got.Places[0].Stored+got.Places[1].Stored != keys {
			t.Errorf("Replace = %+v, want 2 locks kept, 2 keys deleted and all keys stored", got)
		}
		if v := admin.Do("DBSIZE"); int(v.Int) != keys+2 { // the restored keys plus the two held locks
			t.Errorf("DBSIZE = %d, want the restored keys and two locks", v.Int)
		}
		for key, want := range map[string]string{"key-1": "1xxx", "key-2": "mine", "key-more": "text", "other": "", "released since": ""} {
			if v := admin.Do("GET", key); !strings.HasPrefix(v.Str, want) || (v.Str == "") != (want == "") {
				t.Errorf("GET %s after the restore = %.20q", key, v.Str)
			}
		}
		if v := admin.Do("LOCK.CHECK", "leased", fmt.Sprint(held)); v.Int == 0 {
			t.Error("LOCK.CHECK = 0, want the lock still held")
		}
		if v := admin.Do("LOCK.ACQUIRE", "another", "me", "1000"); v.Elems[0].Int <= held {
			t.Errorf("token %d is not above the earlier token %d", v.Elems[0].Int, held)
		}

		admin.Do("MSET", "key-1", "a", "other", "b")
		admin.Do("DEL", "key-5")
		r.prefix = "key-"
		if _, _, err := r.run("east-2"); err != nil {
			t.Fatal(err)
		}
		v := admin.Do("MGET", "key-1", "key-5", "other")
		if !strings.HasPrefix(v.Elems[0].Str, "1xxx") || !strings.HasPrefix(v.Elems[1].Str, "5xxx") ||
			v.Elems[2].Str != "b" {
			t.Errorf("after a restore of the keys with a prefix: %.20q, %.20q, %.20q", v.Elems[0].Str, v.Elems[1].Str, v.Elems[2].Str)
		}
		c.CheckDigests()
	}, twoByTwo...)
}

// countdownConn calls its cut function after a set number of requests have been written.
type countdownConn struct {
	net.Conn
	left *atomic.Int64
	cut  func()
}

func (c countdownConn) Write(b []byte) (int, error) {
	if c.left.Add(-1) == 0 {
		c.cut()
	}
	return c.Conn.Write(b)
}

// interrupted runs a restore whose client calls fault just before the request with the given number. The first
// result reports whether the restore got that far.
func (r *inPlaceRestore) interrupted(ctx context.Context, at int64, fault func(), nodes ...string) (reached, pending bool, err error) {
	left := new(atomic.Int64)
	left.Store(at)
	injected := make(chan struct{})
	cut := func() {
		defer close(injected)
		fault()
	}
	var addrs []string
	for _, node := range nodes {
		addrs = append(addrs, r.Addr(node))
	}
	cl, err := client.New(client.Config{
		Addrs:    addrs,
		Password: clustertest.Password,
		Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := r.Net.Host("operator", "").Dial(ctx, addr)
			return countdownConn{conn, left, cut}, err
		},
	})
	if err != nil {
		r.T().Fatal(err)
	}
	defer cl.Close()
	j := &backup.Job{Client: backup.ClientOf(cl)}
	_, pending, err = j.Replace(ctx, bytes.NewReader(r.file), r.prefix, false, r.save)
	// The request can be a PING of the client's background probe. The fault may then start after the restore, which
	// the swap prevents, or outlast it.
	if reached = left.Swap(-1) <= 0; reached {
		<-injected
	}
	return reached, pending, err
}

// TestInterruptedRestoreInPlaceIsAtomic injects a fault at each request. Without intervention, the cluster must
// end up with either the old keys or the new ones, and the command must report which.
//
//test:long
func TestInterruptedRestoreInPlaceIsAtomic(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"ctrl-C", "the client dies", "the leader dies"} {
		withBackup(t, 100, func(t *testing.T, c *clustertest.Cluster, admin *clustertest.Client, file []byte) {
			r, outcomes := &inPlaceRestore{Cluster: c, file: file}, map[int64]int{}
			for at, reached := int64(1), true; reached; at++ {
				c.Transfer("solo", "solo-2")
				admin.Do("FLUSHALL")
				admin.Do("MSET", "a", "1", "b", "2", "c", "3")
				ctx, cancel := context.WithCancel(context.Background())
				var pending bool
				var err error
				reached, pending, err = r.interrupted(ctx, at, map[string]func(){
					"ctrl-C":          cancel,
					"the client dies": func() { c.Net.Isolate("operator"); cancel() },
					"the leader dies": func() { c.Crash("solo-2") },
				}[fault], "solo-2", "solo-3")
				cancel()
				c.Wait("the restore to finish", func() bool {
					v := admin.Do("PHONON.RESTORE", "STATE")
					return !v.IsError() && v.Field("id").Str == ""
				})
				c.Wait("the restore gate to open", func() bool { return !admin.Do("GET", "a").IsError() })
				keys := admin.Do("DBSIZE").Int
				outcomes[keys]++
				if keys != 3 && keys != 60 || !pending && (keys == 60) != (err == nil) {
					t.Fatalf("%s at request %d: %d keys, pending = %v, error %v; want all old or all new keys, as reported", fault, at, keys, pending, err)
				}
				c.Net.HealAll()
				if c.Node("solo-2") == nil {
					c.Start("solo-2")
					c.WaitReady("solo-2")
				}
			}
			if outcomes[3] == 0 || outcomes[60] < 2 || fault == "the leader dies" && outcomes[60] < 8 {
				t.Errorf("%s: outcomes by number of keys: %v", fault, outcomes)
			}
			c.CheckDigests()
		})
	}
}

// TestRestoreInPlaceBlocksOnlyItsPrefix checks that other keys stay available while the restore backs up the
// keys that it will replace, a step that here outlasts the restore's lease.
func TestRestoreInPlaceBlocksOnlyItsPrefix(t *testing.T) {
	t.Parallel()
	withBackup(t, 10, func(t *testing.T, c *clustertest.Cluster, admin *clustertest.Client, file []byte) {
		admin.Do("SET", "key-lock", "me", "NX", "EX", "1000")
		waiter, waits := c.Client("solo-3"), make(chan resp.Value, 1)
		defer waiter.Close()
		go func() { waits <- waiter.Do("BLPOP", "queue", "0") }()
		j, done := backuptest.Job(c, "solo-2")
		defer done()
		_, _, err := j.Replace(context.Background(), bytes.NewReader(file), "key-", false, func(func(io.Writer) error) error {
			time.Sleep(2 * restore.Lease)
			const script = "redis.call('INCR','n') return redis.call('GET',ARGV[1])"
			for command, blocked := range map[string]bool{
				"GET|key-1":                                    true,
				"SET|key-new|1":                                true,
				"EVAL|" + script + "|0|key-1":                  true,
				"MULTI;INCR|n;GET|key-1;EXEC":                  true,
				"MULTI;GET|n;GET|key-1;EXEC":                   true,
				"MULTI;INCR|n;EVAL|return 1|1|key-1;EXEC":      true,
				"XREADGROUP|GROUP|g|c|BLOCK|0|STREAMS|key-s|>": true,
				"LOCK.ACQUIRE|key-free|me|0|WAIT|0":            true,
				"INCR|n":                                       false,
				"EVAL|" + script + "|0|other":                  false,
				"RPUSH|queue|x":                                false,
				"EXPIRE|key-lock|2000":                         false,
				"SESSION.OPEN|5000":                            false,
			} {
				var v resp.Value
				for call := range strings.SplitSeq(command, ";") {
					v = admin.Do(strings.Split(call, "|")...)
				}
				if strings.HasPrefix(v.Str, "LOADING") != blocked || v.IsError() != blocked {
					t.Errorf("%s: %+v", command, v)
				}
			}
			if err := c.Node("solo-1").ReadyNow(context.Background(), ""); err != nil {
				t.Errorf("a node is not ready: %v", err)
			}
			v := admin.Do("PHONON.STATUS")
			if v.Field("healthy").Int != 0 ||
				!strings.Contains(fmt.Sprint(v.Field("warnings")), `"phononctl restore --cancel"`) {
				t.Errorf("status: %+v", v)
			}
			return nil
		})
		if n, popped := admin.Do("GET", "n").Str, <-waits; err != nil || n != "2" || len(popped.Elems) != 2 {
			t.Errorf("Replace = %v, n = %s, BLPOP = %+v; want nil, 2 and an element", err, n, popped)
		}
	})
}

// TestRestoreInPlaceIsRejectedWithoutCapacity checks that the restore is rejected up front, even as a dry run. If
// capacity runs out later, it is rolled back or completed.
//
//test:long
func TestRestoreInPlaceIsRejectedWithoutCapacity(t *testing.T) {
	t.Parallel()
	const limit = 100 << 20
	for _, short := range []string{"memory", "disk space"} {
		var used atomic.Int64
		clustertest.RunWithSetup(t, func(c *clustertest.Cluster) {
			c.Configure = func(c *config.Config) { c.MaxMemory, c.Disk.Low = limit, limit }
			c.Space = func(string) (free, total uint64, err error) { return uint64(2*limit - used.Load()), 100 * limit, nil }
		}, func(t *testing.T, c *clustertest.Cluster) {
			for _, node := range c.Names() {
				c.SetMemory(node, 1) // a fixed small heap size, so that the test process's real heap does not count
			}
			use := func(bytes int64) {
				if short == "disk space" {
					used.Store(bytes)
					return
				}
				for _, node := range c.Names() {
					c.SetMemory(node, bytes)
				}
			}
			admin := c.Client("solo-1")
			defer admin.Close()
			c.WaitLevel(admin)
			c.Fill(admin, 1000)
			file, _ := backuptest.Take(c, "solo-1")
			r := &inPlaceRestore{Cluster: c, file: file, prefix: "key-"}
			damage := func() {
				use(1)
				c.Wait("writes to be accepted again", func() bool { return !admin.Do("SET", "key-1", "damaged").IsError() })
			}
			damage()
			for _, n := range []int64{limit - 1<<10, limit + 1<<20} {
				use(n)
				time.Sleep(time.Second) // wait for the nodes' cached measurements to expire
				for _, dry := range []bool{true, false} {
					j, done := backuptest.Job(c, "solo-1")
					_, _, err := j.Replace(context.Background(), bytes.NewReader(file), "key-", dry, r.save)
					done()
					if err == nil || !strings.Contains(err.Error(), "solo-1 needs") ||
						!strings.Contains(err.Error(), short) || admin.Do("GET", "key-1").Str != "damaged" {
						t.Fatalf("out of %s, dry run %v: Replace = %v, want a rejection without effect", short, dry, err)
					}
				}
			}
			restored := 0
			for at, reached := int64(1), true; reached; at++ {
				damage()
				var err error
				reached, _, err = r.interrupted(context.Background(), at, func() {
					use(limit + 1<<20)
					time.Sleep(2 * time.Second)
				}, "solo-2")
				got := admin.Do("GET", "key-1")
				if admin.Do("DBSIZE").Int != 60 || got.IsError() || (got.Str == "damaged") != (err != nil) {
					t.Fatalf("%s runs out at request %d: key-1 = %.20q, which contradicts the result %v", short, at, got.Str, err)
				}
				if reached && err == nil {
					restored++
				}
			}
			if restored == 0 {
				t.Errorf("no restore was completed without %s", short)
			}
		}, clustertest.Region{Name: "solo", Nodes: 3})
	}
}

// TestPartlyAppliedWriteDuringRestoreReturnsTimeout checks that a partly applied write does not return LOADING,
// which would mean that nothing was applied.
func TestPartlyAppliedWriteDuringRestoreReturnsTimeout(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, westPrefix, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		admin.MustRun("PHONON.RESTORE OPEN id key-", "PHONON.RESTORE FENCE id")
		if v := admin.Do("MSET", "key-1", "x", "w:1", "x"); !strings.HasPrefix(v.Str, "TIMEOUT ") || admin.Do("GET", "w:1").Str != "x" {
			t.Errorf("MSET: %+v", v)
		}
		if v := admin.Do("MGET", "key-1", "w:1"); !strings.HasPrefix(v.Str, "LOADING ") {
			t.Errorf("MGET = %+v, want LOADING", v)
		}
	}, twoByTwo...)
}

func westPrefix(c *config.Config) { c.PlacementRules = config.Rules{{Prefix: "w:", Region: "west"}} }

// TestRecoveryDuringRestoreFailsRestore recovers group west from a replica that missed the end of a restore.
// The group keeps its keys, and the restore fails.
//
//test:long
func TestRecoveryDuringRestoreFailsRestore(t *testing.T) {
	t.Parallel()
	outcomes := map[string]int{}
	for _, lagsFrom := range []string{"OPEN", "STAGE"} {
		for _, lostAt := range []string{"FENCE", "COMMIT", "STATE"} {
			clustertest.RunWithConfig(t, westPrefix, func(t *testing.T, c *clustertest.Cluster) {
				far, near := slices.Min(c.Voters("west")), "east-1"
				if far == near {
					near = "east-2"
				}
				admin := c.Client(near)
				defer admin.Close()
				c.WaitLevel(admin)
				admin.Do("MSET", "w:1", "backup", "w:2", "backup")
				file, _ := backuptest.Take(c, near)
				admin.Do("MSET", "w:1", "damaged", "w:2", "damaged")
				time.Sleep(time.Second) // wait for the remote replica to catch up
				var lags, lost atomic.Bool
				cl, err := client.New(client.Config{
					Addrs:    []string{c.Addr(near)},
					Password: clustertest.Password,
					Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
						conn, err := c.Net.Host("operator", "").Dial(ctx, addr)
						return watchedConn{conn, func(request string) {
							if strings.Contains(request, "RESTORE") && strings.Contains(request, "\n"+lagsFrom+"\r") && !lags.Swap(true) {
								c.Crash(far)
							}
							if lags.Load() && strings.Contains(request, "\n"+lostAt+"\r") && !lost.Swap(true) {
								c.Crash("west-1")
								c.Crash("west-2")
								c.Start(far)
								c.Recover(admin, "west")
							}
						}}, err
					},
				})
				if err != nil {
					t.Fatal(err)
				}
				defer cl.Close()
				j := &backup.Job{Client: backup.ClientOf(cl)}
				_, _, err = j.Replace(context.Background(), bytes.NewReader(file), "w:", false, backup.Unsaved)
				c.Wait("the restore gate to open", func() bool { return !admin.Do("GET", "w:1").IsError() })
				got := admin.Do("GET", "w:1").Str + " " + admin.Do("GET", "w:2").Str
				outcomes[fmt.Sprint(err)]++
				if !lost.Load() || got != "damaged damaged" || err == nil {
					t.Errorf("replica lags from %s, region lost at %s: values %s, error %v; want the old values and an error", lagsFrom, lostAt, got, err)
				}
			}, clustertest.Region{Name: "east", Nodes: 3}, clustertest.Region{Name: "west", Nodes: 2})
		}
	}
	if outcomes[backup.ErrRecovered.Error()] == 0 || outcomes[backup.ErrRolledBack.Error()] == 0 {
		t.Errorf("outcomes = %v, want both ErrRecovered and ErrRolledBack", outcomes)
	}
}

// watchedConn passes each request to a function before sending it.
type watchedConn struct {
	net.Conn
	see func(request string)
}

func (c watchedConn) Write(b []byte) (int, error) {
	c.see(string(b))
	return c.Conn.Write(b)
}

// TestConcurrentRestoresInPlace checks that at least one restore succeeds and leaves the backup's keys.
//
//test:long
func TestConcurrentRestoresInPlace(t *testing.T) {
	t.Parallel()
	withBackup(t, 50_000, func(t *testing.T, c *clustertest.Cluster, admin *clustertest.Client, file []byte) {
		for late := range 20 {
			admin.Do("FLUSHALL")
			admin.Do("MSET", "a", "1", "b", "2", "c", "3")
			var errs [2]error
			var working sync.WaitGroup
			for i := range errs {
				working.Go(func() {
					time.Sleep(time.Duration(i*late) * 2 * time.Millisecond)
					_, _, errs[i] = (&inPlaceRestore{Cluster: c, file: file}).run(fmt.Sprint("solo-", i+1))
				})
			}
			working.Wait()
			if v := admin.Do("DBSIZE"); v.Int != 60 || errs[0] != nil && errs[1] != nil {
				t.Errorf("restores %d ms apart: DBSIZE = %+v, want 60; errors: %v and %v", 2*late, v, errs[0], errs[1])
				if _, _, err := (&inPlaceRestore{Cluster: c, file: file}).run("solo-3"); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

// TestRestoreInPlaceDryRunChangesNothing checks that a dry run reports the same numbers as the restore. Both
// work with a node down.
func TestRestoreInPlaceDryRunChangesNothing(t *testing.T) {
	t.Parallel()
	withBackup(t, 500, func(t *testing.T, c *clustertest.Cluster, admin *clustertest.Client, file []byte) {
		admin.Do("FLUSHALL")
		admin.Do("MSET", "key-1", "1", "key-new", "2", "other", "3")
		c.Crash("solo-2")
		c.Wait("a leader", func() bool {
			return !admin.Do("SET", "other", "3").IsError() && !admin.Do("PHONON.RESTORE", "STATE").IsError()
		})
		j, done := backuptest.Job(c, "solo-1")
		defer done()
		for _, dry := range []bool{true, false} {
			got, _, err := j.Replace(context.Background(), bytes.NewReader(file), "key-", dry, backup.Unsaved)
			if keys := admin.Do("DBSIZE").Int; err != nil || fmt.Sprint(got.Places) != "[{solo 0 2 60}]" || (keys == 3) != dry {
				t.Errorf("dry run %v: Replace = %v, %v with DBSIZE %d; want 2 deleted and 60 stored", dry, got.Places, err, keys)
			}
		}
	})
}

func TestRestoreInPlaceTakesSmallStepsOnlyBesideClients(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := clustertest.New(t, clustertest.Region{Name: "us", Nodes: 3})
		defer c.Close()
		c.StartAll()
		operator := c.Client("us-1")
		defer operator.Close()
		other := c.Client("us-2")
		defer other.Close()
		keys := c.Fill(other, 10_000)
		var file bytes.Buffer
		if _, err := backuptest.Save(c, "us-1", &file); err != nil {
			t.Fatal(err)
		}
		for reads, want := range map[int]string{0: "stage:calls=1,", 10: "stage:calls=5,"} {
			operator.Do("FLUSHALL")
			operator.Do("CONFIG", "RESETSTAT")
			time.Sleep(time.Second)
			for range reads {
				other.Do("GET", "other")
			}
			j, done := backuptest.Job(c, "us-1")
			_, _, err := j.Replace(t.Context(), bytes.NewReader(file.Bytes()), "", false, backup.Unsaved)
			done()
			if stats := operator.Do("INFO", "commandstats").Str; err != nil || !strings.Contains(stats, want) {
				t.Errorf("after %d reads: error %v, want %q in\n%s", reads, err, want, stats)
			}
			c.CheckFilled(other, keys)
		}
	})
}
