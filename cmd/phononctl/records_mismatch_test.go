package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// worker speaks the protocol of a worker to a real node.
type worker struct {
	*testing.T
	conn    *proctest.Conn
	session string
}

func (w worker) try(args ...string) resp.Value {
	w.Helper()
	v, err := w.conn.Do(args...)
	mustSucceed(w.T, err)
	return v
}

func (w worker) do(args ...string) resp.Value {
	w.Helper()
	v, err := w.conn.Must(args...)
	mustSucceed(w.T, err)
	return v
}

// refused checks that a reply is a mismatch, and returns its text.
func (w worker) refused(v resp.Value) string {
	w.Helper()
	if !strings.HasPrefix(v.Str, "MISMATCH ") {
		w.Fatalf("reply %+v, want a mismatch", v)
	}
	return v.Str
}

// guardRows is a database's table phonond_aggregators, as one aggregator reads it.
type guardRows struct {
	fence              int64
	positions, binding string
	others             []string // the bindings of other aggregators
}

// add declares an aggregator, and adds the event of the source "log" that follows the position previous.
func (w worker) add(name, previous, position string) {
	w.Helper()
	w.do("AGG.DECLARE", name, "n", "sum")
	w.do("AGG.ADD", name, "SOURCE", "log", previous, position, "FIELDS", "1", "n", "row", "1")
}

// store makes one attempt to store an aggregator's next generation, and returns the reply of AGG.GUARD.
func (w worker) store(name, destination string, g *guardRows) resp.Value {
	w.Helper()
	var claim resp.Value
	mustSucceed(w.T, proctest.Within(w.Context(), proctest.Timeout, func() error {
		claim = w.do("AGG.CLAIM", name, "worker", "SESSION", w.session, "EVERY", "1", "FIELDS", "1", "n")
		if claim.Elems[0].Str != "claimed" {
			return fmt.Errorf("the claim gets %+v", claim)
		}
		return nil
	}))
	token := fmt.Sprint(claim.Elems[3].Int)
	args := append([]string{"AGG.GUARD", name, token, destination, fmt.Sprint(g.fence), g.positions}, g.others...)
	if g.binding != "" {
		args = append(args, g.binding)
	}
	v := w.try(args...)
	if v.IsError() {
		w.do("REF.FAIL", name, token, v.Str)
		return v
	}
	g.fence, g.positions, g.binding = claim.Elems[5].Int, v.Elems[1].Str, v.Elems[2].Str
	w.do("AGG.DONE", name, token, g.positions)
	return v
}

func (w worker) mustStore(name, destination string, g *guardRows) {
	w.Helper()
	if v := w.store(name, destination, g); v.IsError() || v.Elems[0].Str != "store" {
		w.Fatalf("storing %s: %+v", name, v)
	}
}

// storeRecord makes one attempt to store a resource's record with sqlguard, and returns the reply of REF.GUARD. The
// resource's row is ahead of the record if later is set.
func (w worker) storeRecord(resource, marks string, later bool) resp.Value {
	w.Helper()
	claim := w.do("REF.CLAIM", resource, "worker", "SESSION", w.session)
	generation, token, guard := claim.Elems[1].Int, claim.Elems[2].Int, int64(0)
	if later {
		guard = token
	}
	v := w.try("REF.GUARD", resource, fmt.Sprint(generation), fmt.Sprint(guard), marks)
	if text, uncertain := strings.CutPrefix(v.Str, "UNCERTAIN "); uncertain {
		w.do("REF.FAIL", resource, fmt.Sprint(token), text, "MAXATTEMPTS", "1")
	} else if v.IsError() {
		w.do("REF.FAIL", resource, fmt.Sprint(token), v.Str)
	} else {
		w.do("REF.DONE", resource, fmt.Sprint(token))
	}
	return v
}

func (w worker) merge(resource string) {
	w.Helper()
	w.do("REF.ACQUIRE", resource, "writer", "SESSION", w.session)
	w.do("REF.MERGE", resource, "writer", "", "payload", "TYPE", "Views", "MAXAGE", "600000", "NOCLAIM")
}

var advisedCommand = regexp.MustCompile(`"phononctl ([^"]+)"`)

// follow runs the last command that a text advises, and confirms it. See [expect] for wants.
func (w worker) follow(text string, wants ...string) (stdout string) {
	w.Helper()
	advised := advisedCommand.FindAllStringSubmatch(text, -1)
	if len(advised) == 0 {
		w.Fatalf("no command is advised in %q", text)
	}
	return expect(w.T, "yes\n", advised[len(advised)-1][1], exitOK, wants...)
}

// wantShown checks that status leads to a mismatch's error.
func (w worker) wantShown(name, text string) {
	w.Helper()
	status := expect(w.T, "", "status", exitOK, "a mismatch holds up 1 resource", "!storing the records")
	_, warning, _ := strings.Cut(strings.Join(strings.Fields(status), " "), "a mismatch")
	w.follow(advisedCommand.FindString(warning), name, text, `"phononctl records resolve --db`)
}

func TestOperatorResolvesEachMismatchAsAdvised(t *testing.T) {
	node := startCluster(t, proctest.Options{Regions: []proctest.Region{{Name: "a", Nodes: 1}}}).Nodes()[0]
	t.Setenv("PHONONCTL_ADDR", node.RESP)
	conn, err := node.Dial()
	mustSucceed(t, err)
	defer conn.Close()
	for name, test := range map[string]func(worker){
		"other destination": worker.otherDestination,
		"refused source":    worker.refusedSource,
		"rebuilt cluster":   worker.rebuiltCluster,
		"new database":      worker.newDatabase,
		"other db number":   worker.otherDBNumber,
		"sqlguard":          worker.foreignGuardTable,
		"other table":       worker.otherTableDuringPrompt,
		"possibly stored":   worker.possiblyStored,
	} {
		t.Run(name, func(t *testing.T) {
			w := worker{T: t, conn: conn}
			w.do("SELECT", "0")
			w.do("FLUSHALL")
			w.session = w.do("SESSION.OPEN", "600000").Str
			test(w)
			expect(t, "", "status", exitOK, "!mismatch", "!storing the records")
			expect(t, "", "records --failing", exitOK, "!MISMATCH")
		})
	}
}

func (w worker) otherDestination() {
	w.add("views", "", "1")
	g := new(guardRows)
	w.mustStore("views", "table:old", g)
	text := w.refused(w.try("AGG.BIND", "views", "table:new"))
	w.wantShown("views 0 refused aggregator", text)
	expect(w.T, "", "records", exitOK, "!refused")
	expect(w.T, "", "records aggregator views", exitOK, "destination table:old", "refusal "+text)
	const adopts = "adopts the destination table:new in place of table:old"
	expect(w.T, "", "records resolve --db 0 views", exitOK, text, adopts, "Nothing has changed")
	w.follow(text, adopts, "Resolved views")
	w.mustStore("views", "table:new", g)

	// An aggregator that has forgotten its destination is refused by the guard.
	w.do("FLUSHALL")
	w.add("views", "", "1")
	w.follow(w.refused(w.store("views", "table:third", g)), "if the table was only renamed")
	w.mustStore("views", "table:third", g)
}

// Database 0 has an aggregator and a source of the same names, and the source has counted nothing.
func (w worker) refusedSource() {
	w.add("views", "", "1")
	w.do("SELECT", "3")
	w.do("AGG.DECLARE", "views", "n", "sum")
	w.do("AGG.BEGIN", "views", "log", "10")
	text := w.refused(w.try("AGG.BEGIN", "views", "log", "20"))
	w.wantShown("views 0 refused", text)
	w.follow(text, "Forgot log in database 3")
	w.do("AGG.BEGIN", "views", "log", "20")

	w.add("views", "", "20")
	w.refused(w.try("AGG.DIFFERS", "views", "log", "20"))
	expect(w.T, "", "records resolve views --accept --yes", exitFailed, "would not help", "records forget")
	w.follow(expect(w.T, "", "records resolve views", exitOK, "Only the source log", "!--accept"),
		"count a second time", "Forgot log in database 3")
	expect(w.T, "", "records aggregator views", exitOK, "database 0", "source log at 1")
}

func (w worker) rebuiltCluster() {
	node := startCluster(w.T, proctest.Options{Regions: []proctest.Region{{Name: "a", Nodes: 1}}}).Nodes()[0]
	conn, err := node.Dial()
	mustSucceed(w.T, err)
	defer conn.Close()
	old, g := worker{T: w.T, conn: conn}, new(guardRows)
	old.session = old.do("SESSION.OPEN", "600000").Str
	old.add("views", "", "1")
	old.mustStore("views", "table:views", g)

	w.add("views", "", "2")
	text := w.refused(w.store("views", "table:views", g))
	w.wantShown("views", text)
	w.follow(text, "takes the guard over", "Resolved views")
	w.mustStore("views", "table:views", g)
}

func (w worker) newDatabase() {
	w.add("views", "", "1")
	w.mustStore("views", "store", new(guardRows))
	w.add("views", "1", "2")
	fresh := new(guardRows)
	w.follow(w.refused(w.store("views", "store", fresh)), "adopts the next database", "count again from their start")
	w.mustStore("views", "store", fresh)
}

func (w worker) otherDBNumber() {
	first := new(guardRows)
	w.add("views", "", "5")
	w.mustStore("views", "table:views", first)
	w.do("SELECT", "3")
	w.add("views", "", "1")
	second := &guardRows{others: []string{first.binding}}
	text := w.refused(w.store("views", "table:views", second))
	expect(w.T, "", "records resolve views", exitOK, "in database 3", "each event that both have read counts twice")
	w.follow(text, "go on from the other's positions", "Resolved views in database 3")
	w.mustStore("views", "table:views", second)
	expect(w.T, "", "records aggregator views --db 3", exitOK, "source log at 5")
	expect(w.T, "", "records resolve views --replay --yes", exitFailed, "databases [0 3], and has no mismatch")
}

func (w worker) foreignGuardTable() {
	const marks = "write/other/other 1"
	w.merge("views.home")
	expect(w.T, "", "records resolve views.home", exitFailed, "no record of that name with a mismatch")
	text := w.refused(w.storeRecord("views.home", marks, false))
	w.wantShown("views.home", text)
	expect(w.T, "", "records resolve views.home", exitOK, text, "for all resources", "!--replay")
	expect(w.T, "", "records resolve views.home --replay --yes", exitFailed, "use --accept")

	w.do("SELECT", "3")
	w.merge("views.home")
	w.refused(w.storeRecord("views.home", marks, false))
	expect(w.T, "", "records resolve views.home --accept --yes", exitFailed, "databases [0 3]: choose one with --db")
	expect(w.T, "", "records resolve views.home --accept --yes --db 3", exitOK, "Resolved views.home in database 3")
	w.follow(text, "for all resources", "Resolved views.home in database 0")
	for _, db := range []string{"0", "3"} {
		w.do("SELECT", db)
		if v := w.storeRecord("views.home", marks, false); v.IsError() {
			w.Errorf("database %s after the resolution: %s", db, v.Str)
		}
	}

	own := w.do("REF.GUARD", "r", "1", "0", "").Elems[1].Elems
	write := own[len(own)-2].Str
	displaced := marks + " admit/other/" + write[strings.LastIndex(write, "/")+1:] + " 1"
	costs := map[string]string{marks: "takes the table", displaced: "shares the table", "empty 1": "Nothing is copied"}
	for marks, cost := range costs {
		resource := "views." + strings.Fields(cost)[0]
		w.merge(resource)
		w.follow(w.refused(w.storeRecord(resource, marks, false)), cost)
		w.storeRecord(resource, marks, false)
	}
}

// slowOperator is a standard input that calls a function, and then confirms.
type slowOperator func()

func (f slowOperator) Read(p []byte) (int, error) {
	f()
	return copy(p, "yes\n"), nil
}

func (w worker) otherTableDuringPrompt() {
	const shown, other = "write/old/old 1", "write/test/test 1"
	w.merge("r")
	w.refused(w.storeRecord("r", shown, false))
	retry := func(marks string) string {
		w.do("REF.RETRY", "r", fmt.Sprint(w.do("REF.INSPECT", "r").Elems[0].Field("generation").Int))
		return w.refused(w.storeRecord("r", marks, false))
	}
	var out strings.Builder
	a := &app{stdin: slowOperator(func() { retry(other) }), stdout: &out, stderr: &out}
	code := a.execute(w.Context(), strings.Fields("records resolve r --accept"))
	if code != exitFailed || !strings.Contains(out.String(), "changed meanwhile") {
		w.Errorf("exit code %d:\n%s", code, &out)
	}
	w.follow(retry(shown), "Resolved r")
	w.storeRecord("r", shown, false)
}

func (w worker) possiblyStored() {
	for _, resource := range []string{"restored.1", "restored.2"} {
		w.merge(resource)
		w.storeRecord(resource, "", true)
	}
	w.merge("rejected")
	token := w.do("REF.CLAIM", "rejected", "worker", "SESSION", w.session).Elems[2].Int
	w.do("REF.FAIL", "rejected", fmt.Sprint(token), "too long", "MAXATTEMPTS", "1")

	expect(w.T, "", "records retry --all --dry-run", exitOK, "rejected", "!restored.")
	expect(w.T, "", "records retry --all --yes", exitOK, "1 of 1 dead letter retried", "skipping 2 dead letters")
	generation := func(resource string) string {
		return strings.Fields(expect(w.T, "", "records --state dead --prefix "+resource, exitOK, "possibly stored"))[8]
	}
	expect(w.T, "", "records retry restored.1 "+generation("restored.1"), exitOK, "probably has it", "Queued")
	expect(w.T, "", "records drop --yes restored.2 "+generation("restored.2"), exitOK, "Dropped")
}
