package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/client/clienttest"
	"phonond/scripts/harness/proctest"
)

// expect runs a command line with the given standard input, and checks its exit code. Its output, with runs of
// white space reduced to one space, must have each of wants, but none of those that start with "!".
func expect(t *testing.T, stdin, args string, wantCode int, wants ...string) (stdout string) {
	t.Helper()
	var out, errs bytes.Buffer
	a := &app{stdin: strings.NewReader(stdin), stdout: &out, stderr: &errs}
	code := a.execute(context.Background(), strings.Fields(args))
	text := strings.Join(strings.Fields(out.String()+errs.String()), " ")
	if code != wantCode {
		t.Errorf("%s: exit code %d, want %d:\n%s%s", args, code, wantCode, &out, &errs)
	}
	for _, want := range wants {
		if part, negated := strings.CutPrefix(want, "!"); strings.Contains(text, part) == negated {
			t.Errorf("%s: want %q in:\n%s%s", args, want, &out, &errs)
		}
	}
	return out.String()
}

// fakeRecords starts a fake node whose only database has these replies, and makes it the default address.
func fakeRecords(t *testing.T, replies map[string]any, options ...clienttest.Option) *clienttest.Node {
	replies["LOCK.STATS"] = m{}
	node := clienttest.Start(t, replies, options...)
	t.Setenv("PHONONCTL_ADDR", node.Addr)
	return node
}

func TestRecordsRejectsAmbiguousCommandLines(t *testing.T) {
	node := fakeRecords(t, map[string]any{})
	for args, want := range map[string]string{
		"records --state failed":                 "must be one of open, queued",
		"records --state dead --failing":         "only one of",
		"records --limit -1":                     "must not be negative",
		"records list views --type t":            "either RESOURCE",
		"records views":                          "usage: phononctl records",
		"records show views seven":               `"phononctl records list views" shows`,
		"records show views --payload -o json":   "only one of",
		"records retry":                          "either RESOURCE and GENERATION",
		"records retry views":                    "either RESOURCE and GENERATION",
		"records retry views 7 --all":            "either RESOURCE and GENERATION",
		"records retry --all --state backoff":    "unknown flag: --state",
		"records drop views 0 --yes":             "invalid generation",
		"records drop views 7 --prefix v":        "either RESOURCE and GENERATION",
		"records drop --all --yes --prefix=":     "--prefix must not be empty",
		"records drop --all --yes --type=":       "--type must not be empty",
		"records drop --all --yes --match views": "unknown flag: --match",
		"tokens --above=":                        "decimal digits",
		"tokens --above -1":                      "decimal digits",
		"tokens --above 9223372036854775808":     "decimal digits",
		"tokens --above 17984976000000070":       "add --force",
		"tokens --above 7 --dry-run":             "unknown flag: --dry-run",
	} {
		expect(t, "yes\n", args, exitUsage, want)
	}
	if got := node.Received(); len(got) > 0 {
		t.Errorf("the node received %q", got)
	}
}

// The fake node lists the same dead letters however often they are retried.
func TestRetryAllTriesEachDeadLetterOnceAndInOrder(t *testing.T) {
	var dead l
	var want []string
	for i := range changeBatch + 2 {
		dead = append(dead, m{"resource", "views", "generation", i + 1, "state", "dead", "age-ms", i})
		want = append(want, "REF.RETRY views "+strconv.Itoa(i+1))
	}
	node := fakeRecords(t, map[string]any{
		"REF.RECORDS":       dead,
		"REF.RETRY":         9999,
		"REF.RETRY views 2": nil,
		"REF.RETRY views 3": clienttest.Error("ERR too many generations"),
	})
	expect(t, "", "records retry --all", exitPartial, "500 of 502 dead letters retried", "1 dead letter may be left",
		"generation 3 of views: ERR too many")
	if got := slices.DeleteFunc(node.Received(), func(c string) bool {
		return !strings.HasPrefix(c, "REF.RETRY")
	}); !slices.Equal(got, want) {
		t.Errorf("the node received %q", got)
	}

	node = fakeRecords(t, map[string]any{
		"REF.RECORDS":       dead,
		"REF.RETRY":         clienttest.Error("CLUSTERDOWN no leader"),
		"REF.RETRY views 1": 9999,
	})
	expect(t, "", "records retry --all -o json", exitPartial, `"failed": 501`, `"retried": 1`, "no leader",
		"!Nothing was done")
	if slices.Contains(node.Received(), want[changeBatch]) {
		t.Error("a second batch was sent to an unavailable cluster")
	}
}

func TestChangeWithLostReplyNamesTheCommandToCheck(t *testing.T) {
	fakeRecords(t, map[string]any{
		"REF.INSPECT": l{m{"resource", "views", "generation", 7, "state", "dead"}},
	}, clienttest.Drop("REF.RETRY", 1))
	expect(t, "", "records retry views 7", exitFailed, `may or may not have been applied: check "phononctl records"`)
}

func TestShowKeepsEveryByteOfAPayload(t *testing.T) {
	for _, payload := range []string{
		"", "caf\u00e9 \x1b[2J\u009b\u202e\x7f", "\x80\x02\x00\xff", strings.Repeat("long ", shownPayloadBytes),
	} {
		fakeRecords(t, map[string]any{"REF.INSPECT": l{m{"resource", "views", "generation", 7, "payload", payload}}})
		if got := expect(t, "", "records show views --payload", exitOK); got != payload {
			t.Errorf("--payload wrote %.80q, want %.80q", got, payload)
		}
		var got struct {
			Payload string
			Base64  []byte `json:"payload_base64"`
		}
		shown := expect(t, "", "records show views -o json", exitOK, "!\x1b", "!\u009b", "!\u202e", "!\x7f")
		mustSucceed(t, json.Unmarshal([]byte(shown), &got))
		if got.Payload+string(got.Base64) != payload {
			t.Errorf("the JSON has %.80q, want %.80q", got, payload)
		}
		if len(payload) > shownPayloadBytes {
			expect(t, "", "records show views", exitOK, "the payload is cut")
		}
	}
}

func TestOperatorListsRetriesAndDropsRecords(t *testing.T) {
	node := startCluster(t, proctest.Options{Regions: []proctest.Region{{Name: "a", Nodes: 1}}}).Nodes()[0]
	t.Setenv("PHONONCTL_ADDR", node.RESP)
	conn, err := node.Dial()
	mustSucceed(t, err)
	defer conn.Close()
	must := func(args ...string) []string {
		t.Helper()
		v, err := conn.Must(args...)
		mustSucceed(t, err)
		fields := []string{v.Str}
		for _, e := range v.Elems {
			fields = append(fields, e.Str+strings.TrimPrefix(strconv.FormatInt(e.Int, 10), "0"))
		}
		return fields
	}
	session := must("SESSION.OPEN", "600000")[0]
	// merge leaves a record that is open if others reference it, and else ready.
	merge := func(resource, kind string) {
		process := rand.Text()
		must("REF.ACQUIRE", resource, process, "SESSION", session)
		must("REF.MERGE", resource, process, "", "payload of "+resource, "TYPE", kind, "MAXAGE", "600000", "NOCLAIM")
	}
	claim := func(resource string) (generation, token string) {
		reply := must("REF.CLAIM", resource, "worker", "SESSION", session)
		return reply[2], reply[3]
	}
	kill := func(resource, kind string) string {
		merge(resource, kind)
		generation, token := claim(resource)
		must("REF.FAIL", resource, token, "rejected "+resource, "MAXATTEMPTS", "1")
		return generation
	}
	expect(t, "", "status", exitOK, "!records")
	views, dashed := kill("views.1", "Views"), kill("-views", "Views")
	kill("views.2", "Views")
	must("SELECT", "3")
	kill("views.3", "Views")
	kill("orders.1", "Orders")
	merge("slow", "Orders")
	slow, token := claim("slow")
	merge("waits", "Orders")
	must("REF.ACQUIRE", "hot", "other", "SESSION", session)
	merge("hot", "Views")

	expect(t, "", "records", exitOK, "views.1 "+views+" dead Views", "rejected orders.1 3", "slow "+slow+" executing",
		"ready", "open")
	expect(t, "", "records list --state dead --type Views --prefix views.", exitOK, "views.1", "views.3", "!-views",
		"!orders", "!hot")
	expect(t, "", "records --db 3 --limit 1", exitOK, "!views.1", "cut after 1 record")
	must("ACL", "SETUSER", "orders", "on", ">secret", "~orders.*", "~phonon_orders.*", "+@all")
	expect(t, "", "records --user orders --password secret --limit 1", exitOK, "orders.1", "!views", "!slow", "!cut")
	expect(t, "", "records show views.1 --user orders --password secret", exitFailed, "NOPERM", "!payload of")
	expect(t, "", "records show orders.1 --user orders --password secret", exitOK, "payload of orders.1")
	expect(t, "", "records show views.1", exitOK, "attempts 1", "error rejected views.1", "payload payload of views.1")
	expect(t, "", "records show views.3 --db 0", exitFailed, "views.3 has no records in database 0")
	expect(t, "", "records drop slow "+slow+" --yes", exitFailed, "a worker is executing")
	must("REF.FAIL", "slow", token, "database is down")
	expect(t, "", "records --failing", exitOK, "database is down", "!waits", "!views")
	expect(t, "", "status", exitOK, "5 dead letters", `"phononctl records retry --all"`, `"phononctl records --failing"`)

	expect(t, "", "records drop views.1 "+views, exitUsage, "--yes")
	expect(t, "no\n", "records drop views.1 "+views, exitFailed, "nothing was changed")
	expect(t, "", "records retry views.1 "+views, exitOK, "Queued generation "+views+" of views.1 again")
	expect(t, "", "records retry views.1 "+views, exitFailed, "has no record with generation")
	expect(t, "", "records list views.1", exitOK, "ready", "!"+views)
	expect(t, "yes\n", "records drop -- -views "+dashed, exitOK, "loses all updates", "Dropped")
	expect(t, "", "records retry --all --type Views --dry-run", exitOK, "views.2", "views.3", "!orders")
	expect(t, "", "records retry --all --type Views", exitOK, "2 of 2 dead letters retried")
	expect(t, "no\n", "records drop --all", exitFailed, "Dropping 1 dead letter")
	expect(t, "", "records drop --all --yes", exitOK, "1 of 1 dead letter dropped")
	expect(t, "", "records retry --all", exitOK, "No dead letters match")
	expect(t, "", "status", exitOK, "!dead letter")

	open := func() string { return strings.Fields(expect(t, "", "records --state open", exitOK, "hot"))[9] }
	expect(t, "", "records drop hot "+open()+" --yes", exitOK, "hot is in database 3", "Dropped")
	expect(t, "", "records list hot", exitOK, "!hot")
	merge("hot", "Views")
	expect(t, "", "records retry hot "+open(), exitOK, "Ended generation")
	expect(t, "", "records list hot", exitOK, "ready")

	var tokens struct{ Highest int64 }
	mustSucceed(t, json.Unmarshal([]byte(expect(t, "", "tokens -o json", exitOK)), &tokens))
	if old, _ := strconv.ParseInt(token, 10, 64); tokens.Highest < old {
		t.Errorf("the highest token is %d, but %d was issued", tokens.Highest, old)
	}
	floor := tokens.Highest + 1<<50
	expect(t, "", fmt.Sprint("tokens --above ", floor), exitOK, "highest token")
	if generation, _ := strconv.ParseInt(kill("late", "Views"), 10, 64); generation <= floor {
		t.Errorf("generation %d is not above %d", generation, floor)
	}
}

func TestFailedRaiseOfTokensMustBeRepeated(t *testing.T) {
	fakeRecords(t, map[string]any{"PHONON.TOKENS": clienttest.Error("CLUSTERDOWN group us has no leader")})
	expect(t, "", "tokens --above 7 --timeout 200ms", exitFailed, "repeat the command")
}

func TestRecordsShowsAnAggregatorAndForgetsItsSource(t *testing.T) {
	dead := m{
		"resource", "views", "generation", 7, "state", "dead", "type", "aggregator", "error", "too long", "rows", 1,
		"key", "/home",
	}
	fakeRecords(t, map[string]any{
		"AGG.INFO views": m{
			"fields", m{"n", "sum"}, "rows", 1200, "age-ms", 4000, "dead-letters", 1, "workers", 2, "confirmed", 0,
			"sources", m{"log", "17-0"},
		},
		"AGG.INFO":             clienttest.Error("NOAGGREGATOR no such aggregator"),
		"AGG.FORGET views log": 1,
		"AGG.FORGET":           0,
		"REF.RECORDS":          l{dead},
		"REF.INSPECT":          l{dead},
		"REF.RETRY":            9,
	})
	expect(t, "", "records aggregator views", 0, "fields n (sum) rows waiting 1200", "source log at 17-0",
		"the sources wait")
	expect(t, "", "records aggregator views -o json", 0, `"log": "17-0"`)
	expect(t, "", "records aggregator other", 1, "no aggregator other")
	expect(t, "", "records", 0, "/home: too long")
	expect(t, "", "records retry views 7", 0, "Added the row /home to generation 9")
	expect(t, "", "records forget views other --yes", 1, `"phononctl records aggregator views" lists`)
	expect(t, "no\n", "records forget views log", 1, "count a second time", "!Forgot")
	expect(t, "yes\n", "records forget views log", 0, "Forgot log in database 0, which was at 17-0")
}

func TestRecordsResolveSaysWhatEachWayCostsFirst(t *testing.T) {
	fakeRecords(t, map[string]any{
		"AGG.INFO views":           m{"rows", 1200, "dead-letters", 1},
		"AGG.INFO":                 clienttest.Error("NOAGGREGATOR no such aggregator"),
		"REF.INSPECT":              l{},
		"AGG.RESOLVE views REPLAY": "OK",
	})
	const replay, accept = "--replay drops 1200 waiting rows and 1 dead letter", "--accept stores 1200 waiting rows"
	expect(t, "", "records resolve views", exitOK, replay, accept, "Nothing has changed", "!Resolved")
	expect(t, "", "records resolve views --yes", exitUsage, "--yes needs --replay or --accept")
	expect(t, "", "records resolve views -o json", exitOK, `"replay": "`+replay, `"accept": "`+accept, "!resolution")
	expect(t, "", "records resolve views --replay --accept", exitUsage, "exclude each other")
	expect(t, "", "records resolve other --accept --yes", exitFailed, "no aggregator other")
	expect(t, "no\n", "records resolve views --replay --db 0", exitFailed, replay, "!Resolved")
	expect(t, "yes\n", "records resolve views --replay --db 0", exitOK, replay, "Resolved views in database 0",
		"run finished ones again")
	expect(t, "", "records resolve views --accept --yes", exitFailed, "has no mismatch")
}

func TestRecordsListsAnErrorOnOneLine(t *testing.T) {
	dead := m{"resource", "views", "generation", 7, "state", "dead", "error", "too long\r\n\tDETAIL: page\n"}
	fakeRecords(t, map[string]any{"REF.RECORDS": l{dead}})
	expect(t, "", "records", exitOK, "too long DETAIL: page", "!?")
	expect(t, "", "records -o json", exitOK, `too long\r\n\tDETAIL: page\n`)
}
