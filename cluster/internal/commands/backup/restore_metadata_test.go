package integration

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"phonond/client"
	"phonond/cmd/phononctl/backup"
	"phonond/redisproto/acl"
)

func TestRestoreBringsBackUsersSettingsAndRules(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, from *Cluster) {
		old := from.Client("east-1")
		defer old.Close()
		from.waitLevel(old)
		from.place(old, "PREFIX", "eu:", "west")
		old.mustRun("SET eu:1 x", "SET other x", "PHONON.PLACE PREFIX flags: everywhere", "ACL SETUSER app on >old ~eu:* +get (+set ~tmp:*)",
			"CONFIG SET notify-keyspace-events Ex hash-max-listpack-entries 7")
		file, _ := from.takeBackup("west-1")

		to := New(t, twoByTwo...)
		defer to.Close()
		to.StartAll()
		fresh := to.Client("west-2")
		defer fresh.Close()
		fresh.mustRun("ACL SETUSER app on >retired +@all")
		to.mustRestore("east-1", file)
		for _, args := range [][]string{{"ACL", "LIST"}, {"CONFIG", "GET", "notify-keyspace-events"}, {"CONFIG", "GET", "hash-max-listpack-entries"}} {
			if got, want := fmt.Sprint(fresh.Do(args...)), fmt.Sprint(old.Do(args...)); got != want {
				t.Errorf("%s = %s, want %s", args, got, want)
			}
		}
		if got := fresh.Do("PHONON.STATUS").Field("placement_rules").Str; got != "eu:=west;flags:=everywhere" {
			t.Errorf("placement rules = %q", got)
		}
		if east, west := to.keysIn(fresh, "east"), to.keysIn(fresh, "west"); east != 1 || west != 1 {
			t.Errorf("%d keys are in the east and %d in the west, want one each", east, west)
		}
		if hash := acl.HashPassword("old")[:16]; strings.Contains(from.Logs()+to.Logs(), hash) || replyContains(fresh.Do("PHONON.HISTORY"), hash) {
			t.Error("a password hash was logged")
		}
		fresh.mustRun("AUTH app old")
		if fresh.Do("GET", "eu:1").Str != "x" {
			t.Error("the application does not find its key")
		}
	}, twoByTwo...)
}

// jobAs returns a backup job of a new user with the given rules and the password "pw".
func (c *Cluster) jobAs(node, user, rules string) *backup.Job {
	c.t.Helper()
	c.login(node, user, rules).Close()
	cl, err := client.New(client.Config{
		Addrs: []string{c.Addr(node)}, Username: user, Password: "pw",
		Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return c.Net.Host("client", "").Dial(ctx, addr)
		},
	})
	if err != nil {
		c.t.Fatal(err)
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
	withTwoClusters(t, func(t *testing.T, from, to *Cluster) {
		old, fresh := from.Client("east-1"), to.Client("solo-1")
		defer old.Close()
		defer fresh.Close()
		from.waitLevel(old)
		from.place(old, "PREFIX", "eu:", "west")
		old.mustRun("CONFIG SET notify-keyspace-events Ex")
		root := from.jobAs("east-1", "root", "~* &* +@all")
		defer root.Client.Close()
		const saver = "%R~* +@connection +phonon.backup +phonon.status +phonon.regions +phonon.place|list +function|dump +acl|list" // as in the manual
		for _, denied := range []string{"-acl", "-phonon.backup|begin"} {
			j := from.jobAs("east-1", "saver", saver+" "+denied)
			var file bytes.Buffer
			if s, err := j.Create(t.Context(), &file); err != nil || len(s.Warnings) != 1 || strings.Contains(file.String(), "#"+acl.HashPassword("pw")) ||
				strings.Contains(file.String(), acl.HashPassword(password)) {
				t.Errorf("backup with %s = %+v, %v; want a warning and no hashes", denied, s, err)
			}
			j.Client.Close()
		}
		old.mustRun("ACL DELUSER saver", "ACL SETUSER default off >weak -@all")
		var file bytes.Buffer
		if _, err := root.Create(t.Context(), &file); err != nil {
			t.Fatal(err)
		}

		loader := to.jobAs("solo-1", "loader", "+@connection +phonon.restore +phonon.place|list +acl|list +acl|whoami")
		defer loader.Client.Close()
		r, _, err := loader.Restore(t.Context(), bytes.NewReader(file.Bytes()))
		if err != nil {
			t.Fatal(err)
		}
		checkSkipped(t, r.Applied, "rule eu:=west: NOPERM", "rule default_placement=spread: NOPERM", "setting notify-keyspace-events: NOPERM",
			"user default: NOPERM", "user root: NOPERM")

		checkSkipped(t, to.mustRestore("solo-1", file.Bytes()).Applied, `rule eu:=west: there is no region "west"`,
			"rule default_placement=spread: the cluster has only one region", "user default: it runs this restore")
		fresh.mustRun("AUTH root pw", "AUTH loader pw", "AUTH default "+password, "ACL SETUSER another")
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
func TestRestoreOfMetadataSurvivesInterruption(t *testing.T) {
	t.Parallel()
	withMigrationCluster(t, "east-1", func(t *testing.T, r *migrationCluster) {
		r.admin.mustRun("FLUSHALL", "SET eu:1 x", "ACL SETUSER app on >pw")
		r.place(r.admin, "PREFIX", "eu:", "west")
		file, _ := r.takeBackup("east-1")
		for _, tt := range []struct {
			word   string
			cancel bool
		}{{"RULES", false}, {"RULES", true}, {"LOAD", false}, {"SETUSER", false}, {"END", true}} {
			r.admin.mustRun("FLUSHALL", "ACL DELUSER app")
			r.place(r.admin, "PREFIX", "eu:", "default")
			ctx, stop := context.WithCancel(t.Context())
			interrupt := func(send func()) {
				stop()
				if tt.word == "RULES" {
					send()
					r.Wait("the migration to start", func() bool { return r.list().Field("moved_percent").Int < 100 })
				}
			}
			cl, err := client.New(client.Config{
				Addrs:    []string{r.Addr("east-2")},
				Password: password,
				Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
					conn, err := r.Net.Host("client", "").Dial(ctx, addr)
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
				r.admin.mustRun("PHONON.RESTORE CANCEL")
			}
			j, done := r.backupJob("west-1")
			j.WithUsers = true
			_, _, err = j.Restore(t.Context(), bytes.NewReader(file))
			done()
			if err != nil {
				t.Fatalf("%+v: %v", tt, err)
			}
			if r.must("GET", "eu:1").Str != "x" || r.keysIn(r.admin, "west") != 1 || len(r.must("ACL", "USERS").Elems) != 2 {
				t.Errorf("%+v: the key, its rule or the user is missing", tt)
			}
		}
	})
}
