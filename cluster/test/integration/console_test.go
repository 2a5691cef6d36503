package integration

import (
	"fmt"
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

var (
	inlineTag = regexp.MustCompile(`</?(a|bdi|code|strong)\b[^>]*>`)
	anyTag    = regexp.MustCompile(`<[^>]*>`)
)

// read returns the text of a page's content, as the user root sees it.
func (c *Cluster) read(node, path string) string {
	c.t.Helper()
	return c.readAs(node, "root", path)
}

func (c *Cluster) readAs(node, user, path string) string {
	c.t.Helper()
	time.Sleep(5 * time.Second) // outlasts the console's cache
	page, _ := c.browse(node, user, path, nil)
	if len(page) > 300_000 {
		c.t.Errorf("%s has %d bytes", path, len(page))
	}
	_, content, _ := strings.Cut(page, "<main")
	content, _, _ = strings.Cut(content, "</main>")
	return html.UnescapeString(strings.Join(strings.Fields(anyTag.ReplaceAllString(inlineTag.ReplaceAllString("<"+content, ""), " ")), " "))
}

// expectText checks that text has each of wants, but none of those that start with "!".
func expectText(t *testing.T, what, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if part, negated := strings.CutPrefix(want, "!"); strings.Contains(text, part) == negated {
			t.Errorf("%s: want %q in: %.3000s", what, want, text)
		}
	}
}

// withBrowser runs test with the client of a user root, who has all permissions.
func withBrowser(t *testing.T, test func(t *testing.T, c *Cluster, root *Client), regions ...Region) {
	withConfig(t, withConsole, func(t *testing.T, c *Cluster) {
		node := c.Names()[0]
		admin := c.Client(node)
		defer admin.Close()
		c.WaitLevel(admin)
		root := c.login(node, "root", "~* &* +@all")
		defer root.Close()
		test(t, c, root)
	}, regions...)
}

// must runs commands, whose arguments are separated by spaces, and returns the last reply.
func (c *Client) must(t *testing.T, commands ...string) (v resp.Value) {
	t.Helper()
	for _, command := range commands {
		v = c.Do(strings.Fields(command)...)
		if v.IsError() {
			t.Fatalf("%s: %v", command, v)
		}
	}
	return v
}

// block sends commands of which the last one blocks, until it is served or its node stops.
func (c *Cluster) block(t *testing.T, node string, commands ...string) {
	client := c.Client(node)
	last := len(commands) - 1
	client.must(t, commands[:last]...)
	go func() {
		defer client.Close()
		client.Try(strings.Fields(commands[last])...)
	}()
	time.Sleep(100 * time.Millisecond)
}

var emptyAnswers = []string{
	"!Not held", "!No lock", "!No session", "!No resource", "!No process", "!No unclaimed", "!It holds no", "!None",
	"!not held",
}

func TestConsoleShowsAnErrorAndNoDataWithoutQuorumOrPermission(t *testing.T) {
	t.Parallel()
	withBrowser(t, func(t *testing.T, c *Cluster, root *Client) {
		session := root.must(t, "SESSION.OPEN 3600000").Str
		root.must(t, "LOCK.ACQUIRE job worker 0 SESSION "+session, "REF.ACQUIRE totals worker SESSION "+session)
		c.login("us-1", "guest", "+ping").Close()
		paths := []string{"/lock?key=job", "/locks", "/locks?match=job", "/holder?name=worker", "/sessions", "/references", "/resource?name=totals"}
		for _, path := range append(paths, "/", "/hour", "/node?name=us-1", "/group?name=us", "/leave?name=us-3", "/moves") {
			expectText(t, path+" without permission", c.readAs("us-1", "guest", path),
				append(emptyAnswers, "Permission denied", "!No replica", "!Remove us-3")...)
		}
		c.Crash("us-2")
		c.Crash("us-3")
		time.Sleep(30 * time.Second)
		for _, path := range paths {
			expectText(t, path+" without quorum", c.read("us-1", path), append(emptyAnswers, "could not be loaded")...)
		}
		expectText(t, "the overview", c.read("us-1", "/"),
			append(emptyAnswers, "Unavailable: us-2 and us-3 are unreachable.", "Locks held Unknown",
				"Deadlocks are unknown", "!safe to restart")...)
	}, Region{"us", 3})
}

// The leader has the change in its log when it loses its quorum.
func TestConsoleReportsUnknownOutcomeOfAction(t *testing.T) {
	t.Parallel()
	withBrowser(t, func(t *testing.T, c *Cluster, _ *Client) {
		c.Transfer("system", "us-1")
		c.Crash("us-2")
		c.Crash("us-3")
		said, _ := c.browse("us-1", "root", "/moves", url.Values{"of": {"replicas"}, "do": {"pause"}})
		expectText(t, "the outcome", said, "Unknown outcome", "!Nothing was changed")
	}, Region{"us", 3})
}

func TestConsoleShowsAllDatabases(t *testing.T) {
	t.Parallel()
	withBrowser(t, func(t *testing.T, c *Cluster, root *Client) {
		session := root.must(t, "SESSION.OPEN 3600000").Str
		root.must(t, "LOCK.ACQUIRE first zero 3600000", "SELECT 1", "REF.ACQUIRE views counter SESSION "+session)
		root.must(t, "SELECT 15", "SET payload text", "REF.ACQUIRE payload writer SESSION "+session, "REF.RELEASE payload writer DEFER", "SELECT 1")
		token := root.must(t, "SET User.7.lock phonon NX PX 3600000", "LOCK.INFO User.7.lock").Field("holders").Elems[0].Field("token").Int
		expectText(t, "the overview", c.read("us-1", "/"), "Locks held 2", "Sessions 1", "References 1",
			"Pending completions 1", "views db 1", "payload db 15")
		time.Sleep(10 * time.Minute) // ages grow although the group writes nothing
		expectText(t, "the locks", c.read("us-1", "/locks"), "first zero", " 10 min ", "User.7.lock db 1 phonon")
		expectText(t, "the search", c.read("us-1", "/locks?match=User"), "User.7.lock db 1 phonon")
		expectText(t, "the references", c.read("us-1", "/references"), "views db 1", "payload db 15")
		expectText(t, "the resource", c.read("us-1", "/resource?name=views&db=1"), "counter "+session)
		expectText(t, "the key in database 0", c.read("us-1", "/lock?key=User.7.lock"), "Database 1 has a lock with this key")

		c.login("us-1", "confined", "~* +@all -select").Close()
		expectText(t, "the locks without SELECT", c.readAs("us-1", "confined", "/locks"), "first zero", "!User.7", "Only database 0 is shown")
		expectText(t, "the lock without SELECT", c.readAs("us-1", "confined", "/lock?key=User.7.lock&db=1"), "Permission denied")
		c.login("us-1", "older", "~* +@all -lock.stats").Close()
		expectText(t, "the locks without LOCK.STATS", c.readAs("us-1", "older", "/locks"), "first zero", "User.7.lock db 1 phonon")

		said, _ := c.browse("us-1", "root", "/lock?key=User.7.lock&db=1", url.Values{"token": {fmt.Sprint(token)}, "reason": {"stuck"}})
		expectText(t, "the forced release", said, "released by force")
		if root.must(t, "EXISTS User.7.lock").Int != 0 {
			t.Error("the lock in database 1 was not released")
		}
	}, Region{"us", 1})
}

func TestConsolePageOfClientMatchesExactly(t *testing.T) {
	t.Parallel()
	withBrowser(t, func(t *testing.T, c *Cluster, root *Client) {
		root.must(t, "LOCK.ACQUIRE mine worker-1 3600000", "LOCK.ACQUIRE other worker-10 3600000", "LOCK.ACQUIRE wanted worker-11 3600000",
			"SEM.ACQUIRE pool worker-12 3600000 LIMIT 5", "SEM.ACQUIRE pool worker-1 3600000", "REF.ACQUIRE totals worker-1", "REF.ACQUIRE sums worker-10",
			"SESSION.OPEN 3600000 ID one NAME worker-1", "SESSION.OPEN 3600000 ID ten NAME worker-10")
		c.block(t, "us-1", "LOCK.ACQUIRE wanted worker-1 1000 WAIT 0")
		held, rest, _ := strings.Cut(c.read("us-1", "/holder?name=worker-1"), "Locks awaited")
		expectText(t, "the locks held", held, "mine worker-1 ", "pool worker-1 ", "!wanted", "!other", "!worker-12")
		expectText(t, "the rest", rest, "wanted worker-1 ", "totals worker-1 ", "one@us", "!mine", "!sums", "!worker-10", "!worker-11")
	}, Region{"us", 1})
}

func TestConsoleRemembersDeadNodeAndDoesNotCountOnIt(t *testing.T) {
	t.Parallel()
	withBrowser(t, func(t *testing.T, c *Cluster, _ *Client) {
		c.Transfer("us", "us-1")
		time.Sleep(time.Minute)
		c.Crash("us-2")
		time.Sleep(time.Minute)
		expectText(t, "the overview", c.read("us-1", "/"), "Degraded: us-2 is down. One more failure loses quorum")
		expectText(t, "the group", c.read("us-1", "/group?name=us"), "us-2 us voter, down", "2 of 3 up", "New leader us-3 Transfer")
		expectText(t, "its history", c.read("us-1", "/hour?node=us-2"), "Memory node us-2", "The node has started", "The node is down")
		c.Start("us-2")
		c.WaitReady("us-2")
		time.Sleep(20 * time.Second)
		if text := c.read("us-3", "/hour?node=us-2"); strings.Count(text, "The node has started") != 2 {
			t.Errorf("want both starts in: %s", text)
		}
	}, Region{"us", 3})
}

func TestConsolePagesLongListsAndEscapesNames(t *testing.T) {
	t.Parallel()
	withBrowser(t, func(t *testing.T, c *Cluster, root *Client) {
		var commands [][]string
		for i := range 10_000 {
			commands = append(commands, strings.Fields(fmt.Sprintf("SEM.ACQUIRE pool worker-%d 3600000 LIMIT 10000", i)))
		}
		for i := range 600 {
			commands = append(commands, []string{"REF.ACQUIRE", fmt.Sprint("resource-", i), "p"}, []string{"SESSION.OPEN", "3600000"})
		}
		for i := range 60 {
			long := fmt.Sprint("z", i, strings.Repeat("é", 2000))
			commands = append(commands, []string{"LOCK.ACQUIRE", long, long, "3600000"})
		}
		for len(commands) > 0 {
			n := min(len(commands), 500)
			root.Pipeline(commands[:n]...)
			commands = commands[n:]
		}
		root.Do("LOCK.ACQUIRE", "a\u202eb", "c\u2066\xff\x1b\nd", "3600000")
		expectText(t, "the semaphore", c.read("us-1", "/lock?key=pool"), "10,000 of 10,000", "1–50 of 10,000", "worker-49 ", "!worker-50 ")
		expectText(t, "its last page", c.read("us-1", "/lock?key=pool&holders=9950"), "worker-9999 ", "Previous", "!Next")
		expectText(t, "the locks", c.read("us-1", "/locks"), "worker-0 and 9,999 more", "Next")
		expectText(t, "the sessions", c.read("us-1", "/sessions"), "Rows 1–50 Next", "Next")
		expectText(t, "the last resources", c.read("us-1", "/references?from=450"), "451–500", "The list is cut", "!Next")
		expectText(t, "the names", c.read("us-1", "/lock?key="+url.QueryEscape("a\u202eb")), `a\u202eb`, `c\u2066\xff\x1b\x0ad`, "!\u202e", "!\u2066")
	}, Region{"us", 1})
}

// The locks of the deadlock are in two groups and two databases.
func TestDeadlockIsReportedUntilItEnds(t *testing.T) {
	t.Parallel()
	withBrowser(t, func(t *testing.T, c *Cluster, root *Client) {
		c.Wait("the placement rule", func() bool { return !root.Do("PHONON.PLACE", "PREFIX", "west:", "west").IsError() })
		c.Wait("the migration", func() bool { return root.Do("PHONON.PLACE", "LIST").Field("moved_percent").Int == 100 })
		a, b := root.must(t, "SESSION.OPEN 3600000 ID a").Str, root.must(t, "SESSION.OPEN 3600000 ID b").Str
		root.must(t, "LOCK.ACQUIRE orders a1 0 SESSION "+a, "SELECT 1", "LOCK.ACQUIRE west:stock b1 0 SESSION "+b)
		c.block(t, "east-1", "SELECT 1", "LOCK.ACQUIRE west:stock a2 0 SESSION "+a+" WAIT 0")
		check := func(want int) {
			t.Helper()
			text := c.read("east-1", "/")
			if got := len(root.must(t, "LOCK.DEADLOCKS").Elems); got != want || strings.Count(text, "Deadlock") != want {
				t.Errorf("LOCK.DEADLOCKS has %d cycles, want %d; the overview says: %s", got, want, text)
			}
			metrics, _ := c.browse(c.Leader("system"), "root", "/metrics", nil)
			expectText(t, "the metrics", metrics, fmt.Sprintf("\nphonond_deadlocks %d\n", want))
		}
		check(0)
		c.block(t, "west-1", "LOCK.ACQUIRE orders b2 0 SESSION "+b+" WAIT 0")
		if v := root.must(t, "LOCK.DEADLOCKS"); len(v.Elems) != 0 {
			t.Errorf("a wait of 100 ms counts as a deadlock: %v", v)
		}
		check(1)
		expectText(t, "the overview", c.read("east-1", "/"), "for orders, held by "+a, "for west:stock db 1 , held by "+b, "Sessions 2", "Waiters 2")
		root.must(t, "SESSION.CLOSE "+a)
		check(0)
	}, Region{"east", 2}, Region{"west", 2})
}
