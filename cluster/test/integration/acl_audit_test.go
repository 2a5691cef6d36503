package integration

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/redisproto/resp"
)

const consolePort = 8379

func withConsole(c *config.Config) { c.HTTP.Listen = addr(c.Node, consolePort) }

// browse requests a console page as user, with the password "pw", or posts form if it is not nil. It returns
// the body followed by the redirect target, and the browser's address.
func (c *Cluster) browse(node, user, path string, form url.Values) (text, from string) {
	c.t.Helper()
	conn, err := c.Net.Host("browser", "").Dial(context.Background(), addr(node, consolePort))
	if err != nil {
		c.t.Fatal(err)
	}
	defer conn.Close()
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
	}
	r, _ := http.NewRequest(method, "http://"+node+path, strings.NewReader(form.Encode()))
	r.SetBasicAuth(user, "pw")
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if err := r.Write(conn); err != nil {
		c.t.Fatal(err)
	}
	reply, err := http.ReadResponse(bufio.NewReader(conn), r)
	if err != nil {
		c.t.Fatal(err)
	}
	body, err := io.ReadAll(reply.Body)
	if err != nil || reply.StatusCode >= 400 {
		c.t.Fatalf("%s: %s, %v: %s", path, reply.Status, err, body)
	}
	to, _ := url.QueryUnescape(reply.Header.Get("Location"))
	return string(body) + to, conn.LocalAddr().String()
}

// login creates a user with the password "pw", and returns a connection to node that is authenticated as that
// user.
func (c *Cluster) login(node, user, rules string) *Client {
	c.t.Helper()
	client := c.Client(node)
	for _, args := range [][]string{append([]string{"ACL", "SETUSER", user, "on", ">pw"}, strings.Fields(rules)...), {"AUTH", user, "pw"}} {
		if v := client.Do(args...); v.IsError() {
			c.t.Fatalf("%q: %v", args, v)
		}
	}
	return client
}

// auditEvents returns the audit events of all nodes, each as "user address command".
func auditEvents(admin *Client) (list []string) {
	for _, node := range admin.Do("PHONON.HISTORY").Elems {
		for _, e := range node.Field("events").Elems {
			if who := e.Field("who").Str; who != "" {
				list = append(list, who+" "+e.Field("client").Str+" "+e.Field("what").Str)
			}
		}
	}
	return list
}

// TestAuditLogRecordsAdminCommands checks that each administrative or destructive command is recorded once,
// with its user, address and outcome, and without secrets.
func TestAuditLogRecordsAdminCommands(t *testing.T) {
	t.Parallel()
	withConfig(t, withConsole, func(t *testing.T, c *Cluster) {
		admin := c.Client("us-1")
		defer admin.Close()
		c.WaitLevel(admin)
		node := c.Names()[0]
		if node == c.Leader("us") {
			node = c.Names()[1] // use a follower, so that scripts are forwarded to the leader
		}
		users := map[string]*Client{
			"root":    c.login(node, "root", "~* &* +@all"),
			"app":     c.login(node, "app", "~* +@all -@dangerous"),
			"default": c.Client(node),
		}
		for _, client := range users {
			defer client.Close()
		}
		const secret = "s3cret"
		for _, step := range []struct{ user, commands, want string }{
			{"root", "SET k s3cret; GET k; DEL k; CONFIG GET maxclients; ACL LIST; ACL LOG; PHONON.STATUS; PHONON.PLACE LIST; PHONON.CLOCK; LOCK.AUDIT", ""},
			{"root", "PHONON.PLACE PREFIX a us DRYRUN; PHONON.RESTORE STATE; PHONON.RESTORE LOAD id s3cret; PHONON.BACKUP READ r 1", ""},
			{"app", "PHONON.STATUS; CONFIG GET maxclients", ""},
			{"root", "FLUSHALL", "FLUSHALL"},
			{"root", "SELECT 2; flushdb async; SELECT 0", "FLUSHDB async (database 2)"},
			{"root", "SWAPDB 0 1", "SWAPDB 0 1"},
			{"app", "FLUSHALL", "FLUSHALL (denied)"},
			{"app", "PHONON.RESTORE LOAD id s3cret", "PHONON.RESTORE LOAD (2 hidden) (denied)"},
			{"root", "CONFIG SET maxclients 100", "CONFIG SET maxclients (hidden)"},
			{"root", "CONFIG SET requirepass s3cret s3cret s3cret", "CONFIG SET requirepass (hidden) (hidden) (hidden) (error ERR)"},
			{"root", "ACL SETUSER bob on >s3cret ~a* +get", "ACL SETUSER bob on >(hidden) ~a* +get"},
			{"root", "ACL SETUSER bob ~a*>s3cret", "ACL SETUSER bob ~a*>(hidden)"},
			{"root", "ACL DELUSER >s3cret", "ACL DELUSER >(hidden) (reply 0)"},
			{"root", "ACL SETUSER bob s3cret #s3cret (>s3cret)", "ACL SETUSER bob (hidden) #(hidden) (hidden) (error ERR)"},
			{"root", "ACL DELUSER bob", "ACL DELUSER bob"},
			{"root", "ACL LOG RESET", "ACL LOG RESET"},
			{"root", "FUNCTION LOAD s3cret", "FUNCTION LOAD (1 hidden) (error ERR)"},
			{"root", "FUNCTION FLUSH", "FUNCTION FLUSH"},
			{"root", "SCRIPT FLUSH", "SCRIPT FLUSH"},
			{"root", "CLIENT KILL USER app TYPE pubsub", "CLIENT KILL USER app TYPE pubsub (reply 0)"},
			{"root", "CLIENT PAUSE 0", "CLIENT PAUSE 0"},
			{"root", "PHONON.NODE PAUSE", "PHONON.NODE PAUSE"},
			{"root", "PHONON.PLACE PREFIX dryrun nowhere", "PHONON.PLACE PREFIX dryrun nowhere (error ERR)"},
			{"root", "LOCK.FORCE k\nmsg=audit 7", `LOCK.FORCE "k\nmsg=audit" 7 (reply 0)`},
			{"root", "MULTI; SET k s3cret; FLUSHALL; EXEC", "FLUSHALL (in multi)"},
			{"root", "MULTI; CONFIG RESETSTAT; EXEC", "CONFIG RESETSTAT (in multi)"},
			{"root", "MULTI; FLUSHALL; DISCARD", ""},
			{"app", "MULTI; FLUSHALL; EXEC", "FLUSHALL (in multi) (denied)"},
			{"root", "SET k s3cret; EVAL redis.call('flushall') 0 s3cret", "FLUSHALL (in script)"},
			{"default", "EVAL redis.call('flushdb') 0", "FLUSHDB (in script)"},
			{"app", "EVAL redis.call('flushall') 0", "FLUSHALL (in script) (denied)"},
		} {
			client, before, said := users[step.user], auditEvents(admin), len(c.Logs())
			for command := range strings.SplitSeq(step.commands, "; ") {
				client.Do(strings.Split(command, " ")...)
			}
			var want []string
			from := client.LocalAddr().String()
			if step.want != "" {
				want = []string{step.user + " " + from + " " + step.want}
			}
			got := auditEvents(admin)
			for _, old := range before {
				got = slices.Delete(got, slices.Index(got, old), slices.Index(got, old)+1)
			}
			if !slices.Equal(got, want) {
				t.Errorf("%q: the history has %q, want %q", step.commands, got, want)
			}
			log := c.Logs()[said:]
			if strings.Count(log, " msg=audit ") != len(want) ||
				strings.Count(log, " user="+step.user+" client="+from+" ") != len(want) {
				t.Errorf("%q: the log has %q, want %q", step.commands, log, want)
			}
		}
		if strings.Contains(c.Logs(), secret) {
			t.Error("the log contains a secret")
		}

		token := admin.Do("LOCK.ACQUIRE", "job", "worker", "600000").Elems[0].Int
		_, browser := c.browse(node, "root", "/lock", url.Values{"key": {"job"}, "token": {fmt.Sprint(token)}, "reason": {"stuck"}})
		if want := fmt.Sprintf("root %s LOCK.FORCE job %d REASON stuck", browser, token); !slices.Contains(auditEvents(admin), want) {
			t.Errorf("the history lacks %q", want)
		}
		v := admin.Do("LOCK.AUDIT")
		if len(v.Elems) != 1 || v.Elems[0].Field("client").Str != browser+" console:root" ||
			v.Elems[0].Field("owner").Str != "worker" {
			t.Errorf("LOCK.AUDIT after a forced release from the console by %s = %v", browser, v)
		}
		page, _ := c.browse(node, "root", "/hour", nil)
		if events, _, _ := strings.Cut(page, "Audit log"); !strings.Contains(events, "The node has started") {
			t.Errorf("the audit log hides the other events:\n%s", page)
		}
		for row := 15; strings.Contains(page, fmt.Sprintf(`href="/hour?audit=%d"`, row)); row += 15 {
			next, _ := c.browse(node, "root", fmt.Sprint("/hour?audit=", row), nil)
			page += next
		}
		if !strings.Contains(page, `FLUSHALL (denied)</bdi><td><bdi>app</bdi><td class="wide">`+users["app"].LocalAddr().String()) {
			t.Errorf("the console lacks the audit log:\n%s", page)
		}
	}, Region{"us", 3})
}

// TestEveryAdminCommandIsAudited sends each administrative command as a user without permissions. The two
// patterns list the commands that are not audited and those whose arguments are not hidden, so that each
// exception is deliberate.
func TestEveryAdminCommandIsAudited(t *testing.T) {
	t.Parallel()
	queries := regexp.MustCompile(`^(acl\|(getuser|list|users|dryrun|save|log)|client\|(list|no-evict)|config\|get|module\|list|slowlog\|(get|len)|` +
		`latency\|(doctor|graph|histogram|history|latest)|save|bgsave|bgrewriteaof|lastsave|role|pfselftest|lock\.audit|` +
		`phonon\.(members|regions|groups|status|history|digest|\w+\|(list|status|state|verified|check|regions|capacity|compare|` +
		`traffic)))$`)
	withoutSecrets := regexp.MustCompile(`^(flushall|flushdb|swapdb|acl\|(setuser|deluser)|client\|(kill|pause|unblock)|` +
		`function\|(delete|flush)|lock\.force|` +
		`phonon\.(recover|clock|transfer-leader|raise-tokens|tokens|(node|region|place|mirror|import)\|\w+|` +
		`backup\|(open|done|failed|nightly)|` +
		`restore\|(begin|source|open|fence|hold|replace|end|cancel)))$`)
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("us-1")
		defer admin.Close()
		c.WaitLevel(admin)
		guest := c.login("us-1", "guest", "")
		defer guest.Close()
		names := slices.Concat(admin.Do("ACL", "CAT", "admin").Elems,
			resp.Strs("flushall", "flushdb", "swapdb", "function|load", "function|restore", "function|delete").Elems)
		for _, name := range names {
			args := strings.Split(name.Str, "|")
			n := admin.Do("COMMAND", "INFO", name.Str).Elems[0].Elems[1].Int
			if n < 0 {
				n = 2 - n // variadic command: send two more arguments than the minimum
			}
			args = append(args, slices.Repeat([]string{"s3cret"}, int(n)-len(args))...)
			time.Sleep(time.Second) // stay within the rate limit for logging denied commands
			said := len(c.Logs())
			guest.Do(args...)
			log := c.Logs()[said:]
			if strings.Contains(log, "outcome=denied") == queries.MatchString(name.Str) ||
				strings.Contains(log, "s3cret") && !withoutSecrets.MatchString(name.Str) {
				t.Errorf("%q is logged as %q", args, log)
			}
		}
		if len(names) < 70 {
			t.Errorf("only %d commands were tested", len(names))
		}
	}, Region{"us", 1})
}

// replyContains reports whether text occurs anywhere in a reply.
func replyContains(v resp.Value, text string) bool {
	return strings.Contains(v.Str, text) || slices.ContainsFunc(v.Elems, func(e resp.Value) bool { return replyContains(e, text) })
}
