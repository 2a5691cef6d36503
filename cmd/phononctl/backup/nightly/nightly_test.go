//go:build linux

package nightly

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/client"
	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
	"phonond/scripts/harness/virtualtime"
)

// site is a cluster in virtual time, and a directory that stands for a bucket.
type site struct {
	*clustertest.Cluster
	t      *testing.T
	bucket string
}

// withSite starts three nodes in the primary region east. If there are rules, it adds three in west.
func withSite(t *testing.T, rules config.Rules, test func(*site)) {
	virtualtime.Test(t, func(t *testing.T) {
		regions := []clustertest.Region{{Name: "east", Nodes: 3}}
		if rules != nil {
			regions = append(regions, clustertest.Region{Name: "west", Nodes: 3})
		}
		s := &site{clustertest.New(t, regions...), t, t.TempDir()}
		s.Configure = func(c *config.Config) { c.PlacementRules = rules }
		defer s.Close()
		s.StartAll()
		c := s.Client("east-1")
		defer c.Close()
		c.Do("MSET", "k", "v", "west:k", "v")
		test(s)
	})
}

// connect returns a client on a machine. The caller closes it.
func (s *site) connect(machine string) *client.Client {
	host := s.Net.Host(machine, "")
	c, err := client.New(client.Config{
		Addrs:    []string{s.Addr("east-1"), s.Addr("east-2"), s.Addr("east-3")},
		Password: clustertest.Password,
		Timeout:  20 * time.Second,
		Dial:     func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) },
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return c
}

// job returns the job of a machine. The caller closes its client.
func (s *site) job(machine string) *Job {
	j := &Job{
		Settings: DefaultSettings(),
		Client:   ClientOf(s.connect(machine)),
		Dir:      s.t.TempDir(),
		Output:   io.Discard,
		Logf:     s.t.Logf,
	}
	j.Upload, j.Attempts = `cp "$1" `+s.bucket, 2
	return j
}

// run runs jobs concurrently, and returns their errors.
func run(jobs ...*Job) error {
	errs := make([]error, len(jobs))
	var wg sync.WaitGroup
	for i, j := range jobs {
		wg.Go(func() {
			defer j.Client.Close()
			_, errs[i] = j.Run(context.Background())
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

func names(t *testing.T, dir string) (all []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		all = append(all, e.Name())
	}
	return all
}

// expect checks the number of valid backups in the bucket, and whether the cluster has recorded one.
func (s *site) expect(uploads int, recorded bool) {
	s.t.Helper()
	files := names(s.t, s.bucket)
	for _, name := range files {
		data, err := os.ReadFile(filepath.Join(s.bucket, name))
		sum, bad := new(backup.Job).Verify(s.t.Context(), strings.NewReader(string(data)))
		if err != nil || bad != nil || sum.Keys() == 0 {
			s.t.Errorf("%s has %d keys: %v, %v", name, sum.Keys(), err, bad)
		}
	}
	c := s.Client("east-2")
	defer c.Close()
	if last := c.Do("PHONON.STATUS").Field("last_backup").Int; len(files) != uploads || last > 0 != recorded {
		s.t.Errorf("the bucket has %q, and last_backup is %d; want %d files, and recorded: %t",
			files, last, uploads, recorded)
	}
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// after calls f when a job first logs a message with the prefix.
func after(j *Job, prefix string, f func()) {
	logf, once := j.Logf, sync.OnceFunc(f)
	j.Logf = func(format string, args ...any) {
		logf(format, args...)
		if strings.HasPrefix(format, prefix) {
			once()
		}
	}
}

func TestOneMachineDoesTheWorkWhileANodeIsDown(t *testing.T) {
	withSite(t, nil, func(s *site) {
		s.Crash("east-1")
		s.must(run(s.job("a"), s.job("b"), s.job("c")))
		time.Sleep(3 * time.Second)
		s.must(run(s.job("late")))
		s.expect(1, true)

		next := s.job("a")
		next.MinInterval = time.Second
		s.must((&backup.Job{Client: next.Client}).Done(s.t.Context(),
			backup.Summary{Header: backup.Header{TimeMs: time.Now().UnixMilli()}}))
		s.must(run(next)) // a manual backup is no reason to skip the upload
		s.expect(2, true)
	})
}

func TestFailedUploadIsAFailedBackup(t *testing.T) {
	withSite(t, nil, func(s *site) {
		for _, command := range []string{`false "$1"`, `false "$1" | cat`, `false "$1"; true`, `no-such-program "$1"`,
			`false "$1" && echo ok; true`, `false "$1" & wait`, `false "$1" || true`} {
			j := s.job("a")
			j.Upload, j.Attempts = command, 1
			if err := run(j); err == nil || !strings.HasPrefix(err.Error(), "upload ") || len(names(t, j.Dir)) != 1 {
				t.Errorf("%s: got %v and the files %q; want an upload error and one file", command, err, names(t, j.Dir))
			}
		}
		s.expect(0, false)

		j := s.job("a")
		working := j.Upload
		j.Upload = `false "$1"`
		after(j, "attempt", func() { j.Upload = working })
		s.must(run(j))
		s.expect(1, true)
		if files := names(t, j.Dir); len(files) != 1 {
			t.Errorf("the retry has written another file: %q", files)
		}
	})
}

func TestUploadDoesNotInheritThePassword(t *testing.T) {
	t.Setenv("PHONONCTL_PASSWORD", "s3cret")
	t.Setenv("PHONONCTL_ADDR", "redis://:s3cret@a")
	withSite(t, nil, func(s *site) {
		j := s.job("a")
		j.Upload, j.Attempts = `test "$1$PHONONCTL_PASSWORD$PHONONCTL_ADDR" = "$1"`, 1
		s.must(run(j))
	})
}

func TestBackupWithoutUploadDoesNotStandInForAnUpload(t *testing.T) {
	withSite(t, nil, func(s *site) {
		a, b := s.job("a"), s.job("b")
		a.Upload, b.Upload = "", ""
		s.must(run(a, b))
		if files := append(names(t, a.Dir), names(t, b.Dir)...); len(files) != 1 {
			t.Errorf("the machines have written %q, want one file", files)
		}
		s.must(run(s.job("c")))
		s.expect(1, true)
	})
}

func TestRetryReplacesAFileThatTheUploadHasConsumed(t *testing.T) {
	withSite(t, nil, func(s *site) {
		j := s.job("a")
		working := j.Upload
		j.Upload = `rm "$1"; false`
		after(j, "attempt", func() { j.Upload = working })
		s.must(run(j))
		s.expect(1, true)
	})
}

func TestWaitingMachineTakesOverFromADeadHolder(t *testing.T) {
	withSite(t, nil, func(s *site) {
		dying, waiting := s.job("a"), s.job("b")
		dying.Upload, dying.Attempts = `false "$1"`, 1
		after(waiting, "waiting", func() { s.Net.Crash("a") })
		after(dying, "wrote", func() {
			began := time.Now()
			if err := run(waiting); err != nil || time.Since(began) > 2*client.DefaultSessionTTL {
				t.Errorf("the takeover took %v: %v", time.Since(began), err)
			}
		})
		if run(dying) == nil {
			t.Error("the dead holder has succeeded")
		}
		s.expect(1, true)
	})
}

func TestBackupDoesNotDependOnItsLock(t *testing.T) {
	for name, block := range map[string][]string{
		"held for good": {"SET", lockKey, "x"},
		"another type":  {"RPUSH", lockKey, "x"},
	} {
		t.Run(name, func(t *testing.T) {
			withSite(t, nil, func(s *site) {
				c := s.Client("east-1")
				defer c.Close()
				c.Do(block...)
				j := s.job("a")
				j.Timeout = 5 * time.Second
				s.must(run(j))
				s.expect(1, true)
			})
		})
	}
}

func TestPartialBackupNeedsItsSettingAndStillFails(t *testing.T) {
	withSite(t, config.Rules{{Prefix: "west:", Region: "west"}, {Prefix: lockKey, Region: "west"}}, func(s *site) {
		s.Crash("west-2")
		s.Crash("west-3")
		for uploads, want := range []string{"west", "only a partial backup"} {
			j, began := s.job("a"), time.Now()
			j.Attempts, j.Partial = 1, uploads > 0
			if err := run(j); err == nil || !strings.Contains(err.Error(), want) || time.Since(began) > 3*time.Minute {
				t.Errorf("partial=%t: got %v after %v, want %q", j.Partial, err, time.Since(began), want)
			}
			s.expect(uploads, false)
		}
		if files := names(t, s.bucket); !strings.HasSuffix(strings.Join(files, " "), ".partial.backup") {
			t.Errorf("the bucket has %q, want a name that says partial", files)
		}
	})
}

func TestPruneDeletesOnlyOlderFilesOfTheSameSeries(t *testing.T) {
	j := &Job{Settings: Settings{Keep: 2, Timeout: time.Hour}, Dir: t.TempDir(), Logf: t.Errorf}
	day := func(n int, suffix string) string {
		return fmt.Sprintf("prod-2030010%dT031500.000Z-%s.backup", n, suffix)
	}
	kept := []string{
		tempPrefix + "running", "1.backup", day(1, "abc.partial"), day(1, "old"), day(2, "abc"), day(4, "abc"),
		"prod-notes-abc.backup",
	}
	for _, name := range append(kept, day(1, "abc"), day(3, "abc"), tempPrefix+"killed") {
		path := filepath.Join(j.Dir, name)
		err := os.WriteFile(path, nil, 0o600)
		if name != kept[0] {
			err = errors.Join(err, os.Chtimes(path, time.Time{}, time.Now().Add(-24*time.Hour)))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	j.removeAbandoned()
	j.prune(seriesOf(backup.Summary{Header: backup.Header{Cluster: "prod", ClusterID: "abc"}}), day(2, "abc"))
	if got := names(t, j.Dir); !slices.Equal(got, kept) {
		t.Errorf("got %q, want %q", got, kept)
	}
}

func TestBackupLeavesDiskSpaceForTheNode(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "backup"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if free, total := diskSpace(f); free == 0 || free > total {
		t.Errorf("%d of %d bytes are free", free, total)
	}
	w := reservingWriter{f, func(*os.File) (uint64, uint64) { return maxReserve + 10, 100 << 30 }}
	_, fits := w.Write(make([]byte, 10))
	if _, exceeds := w.Write(make([]byte, 11)); fits != nil || exceeds == nil {
		t.Errorf("got %v and %v, want only the second write to fail", fits, exceeds)
	}
}

func TestCancelledUploadLeavesNoProcess(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		r.Read(make([]byte, 1))
		cancel()
	}()
	j := &Job{Settings: Settings{Upload: `(echo "$1"; sleep 100) | cat`}, Output: w, Logf: t.Errorf}
	if j.upload(ctx, "file") == nil {
		t.Error("the upload has succeeded")
	}
	w.Close()
	r.SetDeadline(time.Now().Add(time.Minute))
	if _, err := io.ReadAll(r); err != nil {
		t.Errorf("a process still has the output open: %v", err)
	}
}

func TestStatusSaysWhenAndWhyTheLastBackupFailed(t *testing.T) {
	withSite(t, nil, func(s *site) {
		failing := s.job("a")
		failing.Upload, failing.Attempts = `test -z "$1" # hunter2`, 1
		operator := s.connect("operator")
		defer operator.Close()
		warnings := func() string {
			status, err := operator.Admin().Status(s.t.Context())
			s.must(err)
			return strings.Join(status.Warnings, "\n")
		}
		if run(failing) == nil {
			s.t.Fatal("the upload has succeeded")
		}
		when := time.Now().UTC().Format(time.DateOnly)
		if got := warnings(); !strings.Contains(got, "nightly backup failed at "+when) ||
			!strings.Contains(got, "exit status 1") || strings.Contains(got, "hunter2") {
			s.t.Errorf("warnings after a failure: %s", got)
		}
		time.Sleep(time.Second)
		s.must(run(s.job("b")))
		time.Sleep(time.Second) // the node may not be the leader of system
		if got := warnings(); strings.Contains(got, "backup") {
			s.t.Errorf("warnings after a success: %s", got)
		}
	})
}

func TestStatusWarnsWhileNoBackupIsUploaded(t *testing.T) {
	withSite(t, nil, func(s *site) {
		local := s.job("a")
		local.Upload, local.MinInterval = "", 0
		operator := s.connect("operator")
		defer operator.Close()
		expect := func(when string, want bool) {
			time.Sleep(time.Second) // the node may not be the leader of system
			status, err := operator.Admin().Status(s.t.Context())
			s.must(err)
			if got := strings.Join(status.Warnings, "\n"); strings.Contains(got, "not uploaded") != want {
				s.t.Errorf("warnings %s: %q", when, got)
			}
		}
		expect("before the first night", false)
		s.must(run(local))
		expect("after a backup without an upload", true)
		s.must(run(s.job("b")))
		expect("after an upload", false)
		s.must(run(local))
		expect("when only one machine lacks the command", false)
	})
}

// stallingWriter blocks once, after the given number of writes.
type stallingWriter struct{ writes int }

func (w *stallingWriter) Write(b []byte) (int, error) {
	w.writes--
	if w.writes == 0 {
		time.Sleep(70 * time.Second)
	}
	return len(b), nil
}

func TestBackupOutlastsAStalledConsumer(t *testing.T) {
	withSite(t, nil, func(s *site) {
		c := s.connect("a")
		defer c.Close()
		j := &backup.Job{Client: backup.ClientOf(c)}
		for i := range 8 { // several blocks, so that one is left to read after the stall
			s.must(c.Redis().Set(s.t.Context(), strings.Repeat("k", i+1), strings.Repeat("v", 512<<10), 0).Err())
		}
		w := &stallingWriter{writes: 2}
		if _, err := j.Create(s.t.Context(), w); err != nil || w.writes > 0 {
			s.t.Errorf("the backup ended with %v, %d writes before the stall", err, w.writes)
		}
	})
}
