package main

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/client/clienttest"
	"phonond/scripts/harness/proctest"
)

// Tables and JSON must both be sorted, although the server lists nodes in join order and keys in hash order.
func TestListingCommandsSortOldestOrLargestFirst(t *testing.T) {
	held := func(key string, ms ...int) m {
		var holders l
		for _, ms := range ms {
			holders = append(holders, m{"owner", "o", "held-ms", ms})
		}
		return m{"key", key, "holders", holders, "queue", l{m{"owner", "p"}, m{"owner", "q"}}}
	}
	node := clienttest.Start(t, map[string]any{
		"LOCK.STATS":     m{},
		"LOCK.LIST":      l{"0", l{held("k5"), held("k4", -1), held("k3", 7), held("k2", 7), held("k1", 3, 9)}},
		"PHONON.MEMBERS": l{m{"id", "k3", "region", "b"}, m{"id", "k2", "region", "a"}, m{"id", "k1", "region", "a"}},
		"SESSION.LIST":   l{m{"id", "k3", "open_ms", 5}, m{"id", "k2", "open_ms", 5}, m{"id", "k1", "open_ms", 8}},
		"REF.PENDING":    l{"k2", "k1"},
		"REF.LIST": l{
			m{"resource", "k3", "references", 1},
			m{"resource", "k2", "references", 1},
			m{"resource", "k1", "references", 2},
		},
		"REF.INFO":   m{"processes", l{m{"process", "k2", "held_ms", 1}, m{"process", "k1", "held_ms", 2}}},
		"LOCK.AUDIT": l{m{"key", "k2", "time_ms", 1}, m{"key", "k1", "time_ms", 2}},
	})
	key := regexp.MustCompile(`\bk\d\b`)
	for args, want := range map[string]string{
		"locks":                "k1 k2 k3 k4 k5",
		"members":              "k1 k2 k3",
		"sessions":             "k1 k2 k3",
		"references --pending": "k1 k2",
		"references":           "k1 k2 k3",
		"references x":         "k1 k2",
		"lock audit":           "k1 k2",
	} {
		for _, format := range []string{"table", "json"} {
			_, stdout, stderr := run(append([]string{"--addr", node.Addr, "-o", format}, strings.Fields(args)...)...)
			if got := strings.Join(slices.Compact(key.FindAllString(stdout, -1)), " "); got != want {
				t.Errorf("%s -o %s has the order %s, want %s\n%s%s", args, format, got, want, stdout, stderr)
			}
		}
	}
	if _, stdout, _ := run("--addr", node.Addr, "locks"); strings.Count(stdout, "  2\n") != 6 {
		t.Errorf("want WAITING = 2 for each lock:\n%s", stdout)
	}
	if _, stdout, _ := run("--addr", node.Addr, "locks", "--client", "o"); strings.Count(stdout, "  -\n") != 5 {
		t.Errorf("want WAITING = - with --client, which filters the queue:\n%s", stdout)
	}
}

func TestReferencesCommandListsResourcesAndTheirHolders(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"LOCK.STATS":          m{},
		"REF.LIST COUNT 1001": l{m{"resource", "few", "references", 1}, m{"resource", "many", "references", 3}},
		"REF.INFO many":       m{"count", 1, "generation", 4, "processes", l{m{"process", "worker", "client", "10.0.0.1:5"}}},
	})
	for args, want := range map[string][]string{
		"references":      {"many", "3", "few", "1"},
		"references many": {"reference", "worker", "4"},
	} {
		code, stdout, stderr := run(append([]string{"--addr", node.Addr}, strings.Fields(args)...)...)
		at := 0
		for _, word := range want {
			i := strings.Index(stdout[at:], word)
			if i < 0 || code != exitOK {
				t.Fatalf("%s: exit code %d, %q is missing in\n%s%s", args, code, word, stdout, stderr)
			}
			at += i
		}
	}
}

func TestReferencesSaysWhenItsListIsCut(t *testing.T) {
	var all l
	for i := range 1001 {
		all = append(all, m{"resource", "r" + strconv.Itoa(i), "references", 1})
	}
	node := clienttest.Start(t, map[string]any{"LOCK.STATS": m{}, "REF.LIST": func(args []string) any {
		count, _ := strconv.Atoi(args[2])
		return all[:min(count, len(all))]
	}})
	for args, want := range map[string]int{"": 1000, "--limit 2": 2, "--limit 1001": 1001, "--limit 0": 1001} {
		for _, format := range []string{"table", "json"} {
			code, stdout, stderr := run(strings.Fields("references --addr " + node.Addr + " -o " + format + " " + args)...)
			rows := len(regexp.MustCompile(`\br\d+`).FindAllString(stdout, -1))
			if code != exitOK || rows != want || strings.Contains(stderr, "--limit 0 lists all") != (want < len(all)) {
				t.Errorf("%q as %s: exit code %d, %d rows, want %d\n%s", args, format, code, rows, want, stderr)
			}
		}
	}
}

func TestCommandsSeeAllDatabasesAndDeadlocks(t *testing.T) {
	addr := startCluster(t, proctest.Options{Regions: []proctest.Region{{Name: "a", Nodes: 1}}}).Nodes()[0].RESP
	t.Setenv("PHONONCTL_ADDR", addr)
	send := func(lines ...string) *proctest.Conn {
		conn, err := proctest.Dial(addr)
		mustSucceed(t, err)
		t.Cleanup(func() { conn.Close() })
		_, err = conn.Inline(lines...)
		mustSucceed(t, err)
		return conn
	}
	check := func(args string, wantCode int, wants ...string) string {
		t.Helper()
		code, stdout, stderr := run(strings.Fields(args)...)
		text := strings.Join(strings.Fields(stdout+stderr), " ")
		for _, want := range wants {
			if part, negated := strings.CutPrefix(want, "!"); code != wantCode || strings.Contains(text, part) == negated {
				t.Errorf("%s: want exit code %d and %q, got %d:\n%s%s", args, wantCode, want, code, stdout, stderr)
			}
		}
		return stdout
	}
	send("LOCK.ACQUIRE orders worker-1 600000", "HSET both f v")
	check("locks", exitOK, "orders", "!DB")
	send("SELECT 1", "LOCK.ACQUIRE stock worker-10 600000", "REF.ACQUIRE views counter")
	check("locks", exitOK, "orders", "stock", "WAITING DB", "!Deadlock")
	check("locks --db 1", exitOK, "stock", "!orders")
	check("locks --holder worker-1", exitOK, "orders", "!stock")
	check("locks --db 16", exitUsage, "from 0 to 15")
	send("SELECT 2", "LOCK.ACQUIRE both second 600000")
	check("lock info both", exitOK, "second", "both is in database 2")
	check("references", exitOK, "views 1 1")
	check("references views", exitOK, "counter", "views is in database 1")
	check("lock info stock --db 0", exitFailed, "not held in database 0")
	out, _ := exec.Command(linkPhononctl(t), "lock", "stock", "--db", "1", "--try", "--", "true").CombinedOutput()
	if !strings.Contains(string(out), "worker-10") {
		t.Errorf("lock --db 1 did not find the lock held: %s", out)
	}
	info := check("lock info stock", exitOK, "worker-10", "stock is in database 1")
	token := strings.Fields(strings.Split(info, "\n")[1])[2]

	mustSucceed(t, send("SELECT 1").Send("LOCK.ACQUIRE", "stock", "worker-1", "600000", "WAIT", "0"))
	mustSucceed(t, send("PING").Send("LOCK.ACQUIRE", "orders", "worker-10", "600000", "WAIT", "0"))
	mustSucceed(t, proctest.Within(t.Context(), proctest.Timeout, func() error {
		_, _, stderr := run("locks")
		if !strings.Contains(stderr, `"worker-1" waits for "stock" in database 1, held by "worker-10"`) {
			return fmt.Errorf("no deadlock in %q", stderr)
		}
		return nil
	}))
	check("lock force stock "+token, exitFailed, "add --db 1")
	check("lock force stock "+token+" --db 1", exitOK, "released by force")
	check("locks", exitOK, "!Deadlock")
	check("lock audit", exitOK, "stock worker-10", "BY DB")
	check("lock audit --db 0", exitOK, "!stock")
}
