package backup_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client"
	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
	"phonond/redisproto/acl"
)

func TestRestoreBringsBackUsersSettingsAndRules(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, from *clustertest.Cluster) {
		old := from.Client("east-1")
		defer old.Close()
		from.WaitLevel(old)
		from.Place(old, "PREFIX", "eu:", "west")
		old.MustRun("SET eu:1 x", "SET other x", "PHONON.PLACE PREFIX flags: everywhere", "ACL SETUSER app on >old ~eu:* +get (+set ~tmp:*)",
			"CONFIG SET notify-keyspace-events Ex hash-max-listpack-entries 7")
		file, _ := backuptest.Take(from, "west-1")

		to := clustertest.New(t, twoByTwo...)
		defer to.Close()
		to.StartAll()
		fresh := to.Client("west-2")
		defer fresh.Close()
		fresh.MustRun("ACL SETUSER app on >retired +@all")
		mustRestore(to, "east-1", file)
		for _, args := range [][]string{{"ACL", "LIST"}, {"CONFIG", "GET", "notify-keyspace-events"}, {"CONFIG", "GET", "hash-max-listpack-entries"}} {
			if got, want := fmt.Sprint(fresh.Do(args...)), fmt.Sprint(old.Do(args...)); got != want {
				t.Errorf("%s = %s, want %s", args, got, want)
			}
		}
		if got := fresh.Do("PHONON.STATUS").Field("placement_rules").Str; got != "eu:=west;flags:=everywhere" {
			t.Errorf("placement rules = %q", got)
		}
		if east, west := to.KeysIn(fresh, "east"), to.KeysIn(fresh, "west"); east != 1 || west != 1 {
			t.Errorf("%d keys are in the east and %d in the west, want one each", east, west)
		}
		hash, history := acl.HashPassword("old")[:16], fmt.Sprint(fresh.Do("PHONON.HISTORY"))
		if strings.Contains(from.Logs()+to.Logs(), hash) || strings.Contains(history, hash) {
			t.Error("a password hash was logged")
		}
		fresh.MustRun("AUTH app old")
		if fresh.Do("GET", "eu:1").Str != "x" {
			t.Error("the application does not find its key")
		}
	}, twoByTwo...)
}

// jobAs returns a backup job of a new user with the given rules and the password "pw".
func jobAs(c *clustertest.Cluster, node, user, rules string) *backup.Job {
	c.T().Helper()
	operator := c.Client(node)
	defer operator.Close()
	operator.MustRun("ACL SETUSER " + user + " on >pw " + rules)
	cl, err := client.New(client.Config{
		Addrs: []string{c.Addr(node)}, Username: user, Password: "pw",
		Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return c.Net.Host("client", "").Dial(ctx, addr)
		},
	})
	if err != nil {
		c.T().Fatal(err)
	}
	return &backup.Job{Client: backup.ClientOf(cl)}
}

func checkSkipped(t *testing.T, a backup.Applied, want ...string) {
	t.Helper()
	if !slices.EqualFunc(a.Skipped, want, func(s backup.Skipped, start string) bool {
		return strings.HasPrefix(s.Kind+" "+s.Name+": "+s.Reason, start)
	}) {
		t.Errorf("skipped %+v, want %q", a.Skipped, want)
	}
}

func TestRestoreSkipsWhatItMayNotOrCannotApply(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		old, fresh := from.Client("east-1"), to.Client("solo-1")
		defer old.Close()
		defer fresh.Close()
		from.WaitLevel(old)
		from.Place(old, "PREFIX", "eu:", "west")
		old.MustRun("CONFIG SET notify-keyspace-events Ex")
		root := jobAs(from, "east-1", "root", "~* &* +@all")
		defer root.Client.Close()
		const saver = "%R~* +@connection +phonon.backup +phonon.status +phonon.place|list +function|dump +acl|list" // as in the manual
		j := jobAs(from, "east-1", "saver", saver+" -acl")
		defer j.Client.Close()
		var file bytes.Buffer
		s, err := j.Create(t.Context(), &file)
		if err != nil || len(s.Warnings) != 1 || strings.Contains(file.String(), "#"+acl.HashPassword("pw")) ||
			strings.Contains(file.String(), acl.HashPassword(clustertest.Password)) {
			t.Errorf("backup without ACL LIST = %+v, %v; want a warning and no hashes", s, err)
		}
		file.Reset()
		old.MustRun("ACL SETUSER saver -phonon.backup|begin")
		_, err = j.Create(t.Context(), &file)
		if err == nil || !strings.Contains(err.Error(), "'phonon.backup|begin'") || file.Len() > 0 {
			t.Errorf("backup without BEGIN wrote %d bytes: %v; want an error that names the permission", file.Len(), err)
		}
		old.MustRun("ACL SETUSER saver -phonon.restore|delete (+@all -phonon.restore|hold)") // as 0.7.0 could store
		old.MustRun("ACL DELUSER saver", "ACL SETUSER default off >weak -@all")
		if _, err := root.Create(t.Context(), &file); err != nil {
			t.Fatal(err)
		}

		loader := jobAs(to, "solo-1", "loader", "+@connection +phonon.restore +phonon.place|list +acl|list +acl|whoami")
		defer loader.Client.Close()
		fresh.MustRun("ACL SETUSER loader -phonon.restore|source")
		_, _, err = loader.Restore(t.Context(), bytes.NewReader(file.Bytes()))
		if err == nil || !strings.Contains(err.Error(), "'phonon.restore|source'") {
			t.Errorf("restore without SOURCE: %v; want an error that names the permission", err)
		}
		fresh.MustRun("DBSIZE", "ACL SETUSER loader +phonon.restore") // the restore has not shut clients out
		r, _, err := loader.Restore(t.Context(), bytes.NewReader(file.Bytes()))
		if err != nil {
			t.Fatal(err)
		}
		checkSkipped(t, r.Applied, "rule eu:=west: NOPERM", "rule default_placement=spread: NOPERM", "setting notify-keyspace-events: NOPERM",
			"user default: NOPERM", "user root: NOPERM")

		checkSkipped(t, mustRestore(to, "solo-1", file.Bytes()).Applied, `rule eu:=west: there is no region "west"`,
			"rule default_placement=spread: the cluster has only one region", "user default: it runs this restore")
		fresh.MustRun("AUTH root pw", "AUTH loader pw", "AUTH default "+clustertest.Password, "ACL SETUSER another")
		if v := fresh.Do("AUTH", "default", "weak"); !v.IsError() {
			t.Error("the password of a disabled user opens the operator's account")
		}
	})
}

// interruptedConn dies with the first request that has a word, and leaves that request to interrupt.
type interruptedConn struct {
	net.Conn
	word      string
	interrupt func(send func())
}

func (c interruptedConn) Write(p []byte) (int, error) {
	if !bytes.Contains(p, []byte("\r\n"+c.word+"\r\n")) {
		return c.Conn.Write(p)
	}
	c.interrupt(func() { c.Conn.Write(p) })
	return 0, net.ErrClosed
}

// TestRestoreOfMetadataSurvivesInterruption interrupts a restore at each step, and reruns it through another node.
//
//test:long
func TestRestoreOfMetadataSurvivesInterruption(t *testing.T) {
	t.Parallel()
	slowLink := func(c *clustertest.Cluster) { c.Net.Latency("east", "west", 40*time.Millisecond) }
	clustertest.RunWithSetup(t, slowLink, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		admin.MustRun("PHONON.PLACE RATE 160kb")
		admin.MustRun("SET eu:1 x", "ACL SETUSER app on >pw")
		c.Place(admin, "PREFIX", "eu:", "west")
		file, _ := backuptest.Take(c, "east-1")
		for _, tt := range []struct {
			word   string
			cancel bool
		}{{"RULES", false}, {"RULES", true}, {"LOAD", false}, {"SETUSER", false}, {"END", true}} {
			admin.MustRun("FLUSHALL", "ACL DELUSER app")
			c.Place(admin, "PREFIX", "eu:", "default")
			ctx, stop := context.WithCancel(t.Context())
			interrupt := func(send func()) {
				stop()
				if tt.word == "RULES" {
					send()
					c.Wait("the migration to start", func() bool { return admin.Do("PHONON.PLACE", "LIST").Field("moved_percent").Int < 100 })
				}
			}
			cl, err := client.New(client.Config{
				Addrs:    []string{c.Addr("east-2")},
				Password: clustertest.Password,
				Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
					conn, err := c.Net.Host("client", "").Dial(ctx, addr)
					return interruptedConn{conn, tt.word, interrupt}, err
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			j := &backup.Job{Client: backup.ClientOf(cl), WithUsers: true}
			_, begun, err := j.Restore(ctx, bytes.NewReader(file))
			cl.Close()
			if !begun || err == nil {
				t.Fatalf("%+v: Restore = %v, want an interruption", tt, err)
			}
			if tt.cancel {
				admin.MustRun("PHONON.RESTORE CANCEL")
			}
			j, done := backuptest.Job(c, "west-1")
			j.WithUsers = true
			_, _, err = j.Restore(t.Context(), bytes.NewReader(file))
			done()
			if err != nil {
				t.Fatalf("%+v: %v", tt, err)
			}
			if admin.Do("GET", "eu:1").Str != "x" || c.KeysIn(admin, "west") != 1 || len(admin.Do("ACL", "USERS").Elems) != 2 {
				t.Errorf("%+v: the key, its rule or the user is missing", tt)
			}
		}
	}, twoByTwo...)
}

// beforeFunctions is a client that calls a hook before each FUNCTION command.
type beforeFunctions struct {
	backup.Client
	hook func()
}

func (b beforeFunctions) Do(ctx context.Context, args ...any) (any, error) {
	if args[0] == "FUNCTION" {
		b.hook()
	}
	return b.Client.Do(ctx, args...)
}

func TestRestoreOfFunctionsEndsDespiteASilentNode(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		old, fresh := from.Client("west-1"), to.Client("solo-1")
		defer old.Close()
		defer fresh.Close()
		const library = "#!lua name=l\nredis.register_function('f', function() return %d end)"
		old.MustDo("FUNCTION", "LOAD", fmt.Sprintf(library, 1))
		fresh.MustDo("FUNCTION", "LOAD", fmt.Sprintf(library, 2))
		from.Fill(old, 10)
		var file bytes.Buffer
		if _, err := backuptest.Save(from, "west-2", &file); err != nil {
			t.Fatal(err)
		}
		j, done := backuptest.Job(to, "solo-1")
		defer done()
		to.Transfer("solo", "solo-1")
		to.Transfer("system", "solo-1")
		j.Client = beforeFunctions{j.Client, func() { to.Net.Isolate("solo-3") }} // a restore begins only with all nodes
		r, _, err := j.Restore(t.Context(), bytes.NewReader(file.Bytes()))
		if err != nil || !strings.Contains(fmt.Sprint(r.Applied.Skipped), "confirmation functions") {
			t.Fatalf("Restore = %+v, %v; want success without the confirmation", r, err)
		}
		if v := fresh.Do("FCALL", "f", "0"); v.Int != 1 {
			t.Errorf("FCALL = %v, want the backup's 1", v)
		}
	})
}

func TestInPlaceRestoreNamesANodeThatMayRunOldFunctions(t *testing.T) {
	t.Parallel()
	withBackup(t, 1, func(t *testing.T, c *clustertest.Cluster, admin *clustertest.Client, _ []byte) {
		const library = "#!lua name=l\nredis.register_function('f', function() return %d end)"
		admin.MustDo("FUNCTION", "LOAD", fmt.Sprintf(library, 1))
		var file bytes.Buffer
		if _, err := backuptest.Save(c, "solo-1", &file); err != nil {
			t.Fatal(err)
		}
		admin.MustDo("FUNCTION", "LOAD", "REPLACE", fmt.Sprintf(library, 2))
		c.Transfer("solo", "solo-1")
		c.Transfer("system", "solo-1")
		c.Net.Isolate("solo-3")
		restore := &inPlaceRestore{Cluster: c, file: file.Bytes()}
		for _, want := range []string{"[solo-3]", "[]"} { // the second restore changes no function
			if r, _, err := restore.run("solo-1"); err != nil || fmt.Sprint(r.Unconfirmed) != want {
				t.Fatalf("Replace = %+v, %v; want the unconfirmed nodes %s", r, err, want)
			}
		}
	})
}

// TestRestoreReplacesFunctions checks that a restored cluster has the backup's functions instead of its own.
func TestRestoreReplacesFunctions(t *testing.T) {
	t.Parallel()
	withTwoClusters(t, func(t *testing.T, from, to *clustertest.Cluster) {
		old, fresh := from.Client("west-1"), to.Client("solo-2")
		defer old.Close()
		defer fresh.Close()
		const library = "#!lua name=%[1]s\nredis.register_function('%[1]s', function() return '%[1]s' end)"
		old.MustDo("FUNCTION", "LOAD", fmt.Sprintf(library, "kept"))
		fresh.MustDo("FUNCTION", "LOAD", fmt.Sprintf(library, "gone"))
		from.Fill(old, 10)
		var file bytes.Buffer
		if s, err := backuptest.Save(from, "west-2", &file); err != nil || s.Libraries != 1 {
			t.Fatalf("backup = %+v, %v; want 1 library", s, err)
		}
		j, done := backuptest.Job(to, "solo-1")
		defer done()
		if r, _, err := j.Restore(context.Background(), bytes.NewReader(file.Bytes())); err != nil || r.Libraries != 1 {
			t.Fatalf("Restore = %+v, %v; want 1 library", r, err)
		}
		if v := fresh.Do("FCALL", "kept", "0"); v.Str != "kept" {
			t.Errorf("FCALL = %v, want kept", v)
		}
		if v := fresh.Do("FCALL", "gone", "0"); v.Str != "ERR Function not found" {
			t.Errorf("FCALL = %v, want ERR Function not found", v)
		}
	})
}
