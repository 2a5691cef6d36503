//go:build unix

package mixing

import (
	"fmt"
	"path/filepath"
	"strings"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

var clients = []string{rig.Go, rig.Python}

// setup is how a worker is configured. A wrong step changes one part of the right one.
type setup struct {
	client   string
	addr     string
	db       int
	name     string
	database string // a path, or "" for a worker that only adds
	table    string
	callback bool // a function of the application writes the table
	doomed   bool // it will be killed, and the next worker should not wait long for its session to expire
}

// worker is a process that reads commands, one per line. With the role counting, it has an aggregator:
//
//	add KEY                        add an event without a source
//	read SOURCE POSITION KEY ...   add events of a source
//	position SOURCE                reply "ok" and the position, or 0
//	log PATH                       add the lines that the log reader yields
//
// With the role recording, it has a cache that stores through sqlguard:
//
//	set NAME KEY                   add an event to a resource
//
// Both have flush, and close, after which they exit. At the start and after each command, a worker prints "ok", or
// "error" with "mismatch", "pending", "dead" or "other" and a text.
type worker struct {
	run     *run
	process *rig.Worker
	// refusal is the first error. The later commands of a worker that has one are not sent.
	refusal string
}

func (r *run) startWorker(role string, s setup) *worker {
	cmd := r.Worker.Command(s.client, "-role", role, "-addr", s.addr, "-db", fmt.Sprint(s.db), "-name", s.name,
		"-table", s.table, "-every", "0.05")
	if s.doomed {
		cmd.Args = append(cmd.Args, "-ttl", "1")
	}
	where := "only adds"
	if s.database != "" {
		cmd.Args = append(cmd.Args, "-database", "sqlite:"+s.database)
		where = "stores in " + filepath.Base(s.database) + "." + s.table
	}
	if s.callback {
		cmd.Args = append(cmd.Args, "-callback")
		where += " by a function"
	}
	cmd.Stderr = r.log
	r.notef("%s: %s %s in db %d of %s, %s", s.client, role, s.name, s.db, s.addr, where)
	process, err := rig.StartWorker(cmd, rig.WorkerOptions{Name: s.client, Timeout: proctest.Timeout})
	r.must(err)
	r.cleanups = append(r.cleanups, func() { process.Kill() })
	w := &worker{run: r, process: process}
	if w.reply("start"); w.refusal != "" {
		w.kill()
	}
	return w
}

// reply returns what follows "ok".
func (w *worker) reply(command string) string {
	reply, err := w.process.Reply(w.run.ctx, command)
	w.run.must(err)
	w.run.notef("  %.50s: %s", command, reply)
	result, ok := strings.CutPrefix(reply, "ok")
	if !ok && w.refusal == "" {
		w.refusal = reply
	}
	return strings.TrimSpace(result)
}

func (w *worker) do(command ...string) string {
	if w.refusal != "" {
		return ""
	}
	w.process.Send(command...)
	return w.reply(strings.Join(command, " "))
}

func (w *worker) add(keys []string) {
	for _, key := range keys {
		w.do("add", key)
	}
}

func (w *worker) kill() { w.run.must(w.process.Kill()) }

func (w *worker) close() *worker {
	if !w.process.Exited() {
		w.process.Send("close")
		w.reply("close")
		w.kill() // Python would try again when it exits
	}
	return w
}

// accepted fails if the worker has had an error.
func (w *worker) accepted() {
	if w.refusal != "" {
		w.run.violation("a right worker has failed: %s", w.refusal)
	}
}

// refused fails unless the worker has had a mismatch with the given cause, and no table has changed. It returns the error.
func (w *worker) refused(cause string) string { return w.failed("mismatch", cause) }

func (w *worker) failed(kind, cause string) string {
	w.run.checkTables()
	if !strings.HasPrefix(w.refusal, "error "+kind) || !strings.Contains(w.refusal, cause) {
		w.run.violation("want an error (%s) that says %q, got %q", kind, cause, w.refusal)
	}
	return w.refusal
}
