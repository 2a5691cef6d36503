//go:build unix

package mixing

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// app is a program with an aggregator. It counts files, a log, and events without a source.
type app struct {
	site     *site
	db       int
	name     string
	table    string
	callback bool
	// refusedNamesake is set once an aggregator of its name has a mismatch in another database.
	refusedNamesake bool

	files []*file
	log   string // a path
	// unstored are the events that its next right worker must bring into the table.
	unstored []string
}

// newApp returns an app with a file of each kind. Its first one has line numbers.
func (r *run) newApp(s *site, callback bool) *app {
	a := &app{site: s, db: r.random.IntN(2), name: r.newName("app"), table: r.newName("counts"), callback: callback}
	r.createTable(s.database, a.table)
	for _, offsets := range []bool{false, true} {
		a.files = append(a.files, &file{source: r.newName("file"), offsets: offsets, lines: a.expect(r.newEvents(fileLines))})
	}
	a.log = filepath.Join(r.dir, r.newName("log")+".log")
	r.writeLog(a)
	return a
}

// expect notes events that must be stored, and returns them.
func (a *app) expect(keys []string) []string {
	a.unstored = append(a.unstored, keys...)
	return keys
}

// noteStored moves the unstored events into the model of the table.
func (a *app) noteStored() {
	tables := a.site.database.tables
	tables[a.table], a.unstored = append(tables[a.table], a.unstored...), nil
}

// rightSetup returns that of a worker in either language.
func (r *run) rightSetup(a *app) setup {
	return setup{
		client:   pick(r, clients),
		addr:     a.site.cluster.node().Addr(),
		db:       a.db,
		name:     a.name,
		database: a.site.database.path,
		table:    a.table,
		callback: a.callback,
	}
}

func (r *run) counter(s setup) *worker { return r.startWorker("counting", s) }

// addOnce runs a worker that adds events without a source, and closes.
func (r *run) addOnce(s setup, keys []string) *worker {
	w := r.counter(s)
	w.add(keys)
	return w.close()
}

// leaveRows leaves rows in the cluster, by a worker that does not store.
func (r *run) leaveRows(a *app) {
	s := r.rightSetup(a)
	s.database, s.callback = "", false
	r.addOnce(s, a.expect(r.someEvents())).accepted()
}

func (r *run) writeLog(a *app) {
	log, err := os.OpenFile(a.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	r.must(err)
	defer log.Close()
	_, err = log.WriteString(strings.Join(a.expect(r.someEvents()), "\n") + "\n")
	r.must(err)
}

func (r *run) growSources(a *app) {
	f := pick(r, a.files)
	f.lines = append(f.lines, a.expect(r.someEvents())...)
	r.writeLog(a)
}

// readSources reads each file again from its start, or resumes after its position.
func (r *run) readSources(a *app, w *worker) {
	for _, f := range a.files {
		position := 0
		if r.coin() {
			position, _ = strconv.Atoi(w.do("position", f.source)) // a failure is the worker's refusal
		}
		w.do(f.readFrom(f.after(position))...)
	}
	w.do("log", a.log)
}

// count runs a right worker with new events. Afterwards, the table must have all of the app's events.
func (r *run) count(a *app) {
	r.growSources(a)
	w := r.counter(r.rightSetup(a))
	r.readSources(a, w)
	w.add(a.expect(r.newEvents(1)))
	w.close().accepted()
	a.noteStored()
	r.checkTables()
}
