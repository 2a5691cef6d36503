package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestLockCommandsRevealNoValues checks that a user with all lock commands but without GET sees no value in any
// reply or console page.
func TestLockCommandsRevealNoValues(t *testing.T) {
	t.Parallel()
	withConfig(t, withConsole, func(t *testing.T, c *Cluster) {
		admin := c.Client("us-1")
		defer admin.Close()
		c.WaitLevel(admin)
		locker := c.login("us-1", "locker", "~* +@lock +@connection +@transaction +phonon.history")
		defer locker.Close()
		const secret = "s3cret"
		admin.Do("SET", "data", secret)
		admin.Do("SET", "of-redis-py", secret, "NX", "PX", "600000")
		admin.Do("SET", "of-phonon.lock", secret)
		admin.Do("SETNX", "for-ever", secret)
		last := admin.Do("LOCK.ACQUIRE", "native", "worker", "600000").Elems[0].Int
		tokenOf := func(key string) string { // guesses a lock's fencing token, as any user could
			for token := last; token > last-10; token-- {
				if locker.Do("LOCK.CHECK", key, fmt.Sprint(token)).Int == 1 {
					return fmt.Sprint(token)
				}
			}
			t.Fatalf("%s has no token", key)
			return ""
		}

		for client, want := range map[*Client][]string{
			admin:  {"for-ever " + secret, "native worker", "of-phonon.lock " + secret, "of-redis-py " + secret},
			locker: {"for-ever ", "native worker", "of-phonon.lock ", "of-redis-py "},
		} {
			var got []string
			for _, l := range client.Do("LOCK.LIST", "0", "MATCH", "*", "COUNT", "1000").Elems[1].Elems {
				got = append(got, l.Field("key").Str+" "+l.Field("holders").Elems[0].Field("owner").Str)
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("LOCK.LIST has %q, want %q", got, want)
			}
		}
		if v := locker.Do("LOCK.TOP", "BY", "HELD", "CLIENT", secret[:3]); len(v.Elems) != 0 {
			t.Errorf("LOCK.TOP matched a value that the user may not read: %v", v)
		}
		if v := admin.Do("LOCK.TOP", "BY", "HELD", "CLIENT", secret[:3]); len(v.Elems) != 1 {
			t.Errorf("LOCK.TOP does not find phonon's lock by its owner: %v", v)
		}
		for key, offered := range map[string]bool{"data": false, "for-ever": false, "of-redis-py": true, "of-phonon.lock": true, "native": true} {
			page, _ := c.browse("us-1", "locker", "/lock?key="+key, nil)
			if strings.Contains(page, secret) || strings.Contains(page, "Force release") != offered {
				t.Errorf("console page of %s reveals the value, or is wrong about offering a forced release:\n%s", key, page)
			}
		}

		for _, key := range []string{"data", "of-redis-py", "of-phonon.lock"} {
			token := tokenOf(key)
			info := []string{"LOCK.INFO", key}
			commands := [][]string{
				info, {"SEM.INFO", key}, {"MULTI"}, info, {"EXEC"}, {"LOCK.TOP", "BY", "HELD"}, {"LOCK.ACQUIRE", key, "me", "1000"},
				{"LOCK.RENEW", key, token, "600000"}, {"SEM.RENEW", key, token, "600000"}, info, {"LOCK.FORCE", key, token},
			}
			for i, v := range locker.Pipeline(commands...) {
				if replyContains(v, secret) {
					t.Errorf("%q reveals the value: %v", commands[i], v)
				}
			}
			if left := admin.Do("EXISTS", key).Int == 1; left != (key == "data") {
				t.Errorf("after LOCK.FORCE, %s exists: %t", key, left)
			}
		}
		data := tokenOf("data")
		locker.Pipeline([]string{"LOCK.RELEASE", "data", data}, []string{"SEM.RELEASE", "data", data}, []string{"LOCK.RELEASE", "native", data, "data"})
		if admin.Do("EXISTS", "data").Int != 1 {
			t.Error("a release deleted a plain string")
		}
		locker.Do("LOCK.RELEASE", "for-ever", tokenOf("for-ever"))
		events, audit := admin.Do("EVENTS", "*", "FROM", "0"), admin.Do("LOCK.AUDIT")
		if replyContains(events, secret) || replyContains(audit, secret) || !replyContains(events, "for-ever") || len(audit.Elems) != 2 {
			t.Errorf("EVENTS or LOCK.AUDIT reveals the value or lacks a record:\n%v\n%v", events, audit)
		}
		c.CheckDigests()
	}, Region{"us", 3})
}

// TestViewerRoleIsReadOnly tests the ACL rules that the manual gives for a console viewer.
func TestViewerRoleIsReadOnly(t *testing.T) {
	t.Parallel()
	rules := manualRules(t, "a viewer of the console")
	harmless := strings.Fields(`auth hello quit reset ping phonon.status phonon.members phonon.groups phonon.regions phonon.history phonon.place|list
		phonon.mirror|status lock.top lock.list lock.info lock.audit lock.stats lock.deadlocks session.list ref.list ref.pending ref.info ref.held
		ref.records ref.inspect agg.info select`)
	withConfig(t, withConsole, func(t *testing.T, c *Cluster) {
		admin := c.Client("us-1")
		defer admin.Close()
		c.WaitLevel(admin)
		viewer := c.login("us-1", "viewer", rules)
		defer viewer.Close()
		tried := 0
		for _, name := range admin.Do("COMMAND", "LIST").Elems {
			info := admin.Do("COMMAND", "INFO", name.Str).Elems[0]
			if slices.Contains(harmless, name.Str) || len(info.Elems[9].Elems) > 0 { // skip container commands too: their subcommands are listed separately
				continue
			}
			args := strings.Split(name.Str, "|")
			for arity := info.Elems[1].Int; int64(len(args)) < max(arity, -arity); {
				args = append(args, "1")
			}
			if v := viewer.Do(args...); !strings.Contains(v.Str, "NOPERM this user has no permissions to run") {
				t.Errorf("%q: %v", args, v)
			}
			tried++
		}
		if tried < 300 {
			t.Errorf("only %d commands were tested", tried)
		}

		session := admin.Do("SESSION.OPEN", "600000", "NAME", "importer").Str
		admin.Do("LOCK.ACQUIRE", "job", "worker", "0", "SESSION", session)
		admin.Do("REF.ACQUIRE", "totals", "counter", "SESSION", session)
		for path, want := range map[string]string{
			"/":                     "us-1",
			"/node?name=us-1":       "us-1",
			"/group?name=us":        "us-1",
			"/hour?audit=15":        "ACL SETUSER (arguments hidden)",
			"/hour.json":            "us-1",
			"/moves":                "<h1>",
			"/locks":                "worker",
			"/locks?match=jo":       "worker",
			"/lock?key=job":         "worker",
			"/holder?name=worker":   "job",
			"/sessions":             "importer",
			"/references":           "totals",
			"/resource?name=totals": "counter",
		} {
			if page, _ := c.browse("us-1", "viewer", path, nil); !strings.Contains(page, want) || strings.Contains(page, "NOPERM") {
				t.Errorf("%s lacks %q, or shows NOPERM:\n%s", path, want, page)
			}
		}
	}, Region{"us", 1})
}

// TestOverlongNamesAreRejected checks that the error states the limit, and that a name at the limit is
// accepted.
func TestOverlongNamesAreRejected(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("us-1")
		defer client.Close()
		session := client.Do("SESSION.OPEN", "600000").Str
		for command, limit := range map[string]int{
			"LOCK.ACQUIRE a ? 1000":               4096,
			"lock.multi 2 {b}1 {b}2 ? 1000":       4096,
			"SEM.ACQUIRE c ? 1000 LIMIT 1":        4096,
			"LOCK.ACQUIRE d me 1000 META ?":       4096,
			"REF.ACQUIRE e ?":                     4096,
			"REF.WAITLAST f ? SESSION " + session: 4096,
			"LOCK.FORCE g 1 REASON ?":             4096,
			"SESSION.OPEN 60000 NAME ?":           256,
			"SESSION.OPEN 60000 META ?":           4096,
			"SESSION.OPEN 60000 ID ?":             64,
			"ACL SETUSER ?":                       128,
			"CLIENT SETNAME ?":                    4096,
			"HELLO 2 SETNAME ?":                   4096,
			"CLIENT SETINFO LIB-NAME ?":           4096,
		} {
			for _, n := range []int{limit, limit + 1, 1 << 20} {
				v := client.Do(strings.Fields(strings.Replace(command, "?", strings.Repeat("x", n), 1))...)
				if v.IsError() != (n > limit) || v.IsError() && (!strings.Contains(v.Str, fmt.Sprint(limit)) || len(v.Str) > 100) {
					t.Errorf("%s with %d bytes: %.100s", command, n, v.Str)
				}
			}
		}
	}, Region{"us", 1})
}

// A string counts as a lock whose owner is its value, so acquiring it would confirm a guess of that value.
func TestLockCommandsNeedReadPermissionForTheKey(t *testing.T) {
	t.Parallel()
	withConfig(t, withConsole, func(t *testing.T, c *Cluster) {
		writer := c.login("us-1", "writer", "%W~* +@all")
		defer writer.Close()
		writer.MustDo("SET", "data", "s3cret")
		for _, command := range []string{
			"LOCK.ACQUIRE data s3cret 1000", "LOCK.MULTI 1 data s3cret 1000", "SEM.ACQUIRE data s3cret 1000 LIMIT 1",
			"LOCK.RENEW data 1 1000", "LOCK.RELEASE data 1", "LOCK.CHECK data 1", "LOCK.INFO data",
		} {
			wantNoPermission(t, command, writer.Do(strings.Fields(command)...))
		}
	}, Region{"us", 3})
}
