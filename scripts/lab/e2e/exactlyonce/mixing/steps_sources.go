//go:build unix

package mixing

import (
	"fmt"
	"os"
	"slices"
	"time"

	"phonond/cluster/shared/atomicfile"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// rotateLog rotates a log that has unread lines, by a rename or by a copy and a truncation.
func (r *run) rotateLog(s *site) {
	a := pick(r, s.apps)
	r.writeLog(a)
	if _, err := os.Stat(a.log + ".1"); err == nil {
		r.must(atomicfile.Rename(a.log+".1", a.log+".2"))
	}
	if r.coin() {
		r.notef("rename %s", a.log)
		r.must(atomicfile.Rename(a.log, a.log+".1"))
	} else {
		r.notef("copy and truncate %s", a.log)
		text, err := os.ReadFile(a.log)
		r.must(err)
		r.must(os.WriteFile(a.log+".1", text, 0o600))
		r.must(os.Truncate(a.log, 0))
	}
	r.count(a)
}

// killWorker kills a reader before its flush, or at some time while it stores.
func (r *run) killWorker(s *site) {
	a := pick(r, s.apps)
	r.growSources(a)
	doomed := r.rightSetup(a)
	doomed.doomed = true
	w := r.counter(doomed)
	r.readSources(a, w)
	if r.coin() {
		w.do("flush")
		proctest.Sleep(r.ctx, time.Duration(r.random.IntN(100))*time.Millisecond)
	}
	w.kill()
	w.accepted()
	r.count(a)
}

// refuseReaders expects a worker of each client to refuse a command, because the clients have a part in these checks.
func (r *run) refuseReaders(a *app, command []string, cause string) (refusal string) {
	s := r.rightSetup(a)
	for _, s.client = range clients {
		w := r.counter(s)
		w.do(command...)
		refusal = w.close().refused(cause)
	}
	return refusal
}

// readInstead reads other lines under a file's name. It then goes back to the file, or counts those lines as advised.
func (r *run) readInstead(a *app, f *file, lines []string) {
	other := file{source: f.source, offsets: f.offsets, lines: lines}
	refusal := r.refuseReaders(a, other.readFrom(0), "the source has started again")
	if r.coin() {
		r.followFor(a, refusal)
		f.lines = a.expect(slices.Concat(lines, r.newEvents(fileLines/2)))
	}
	r.count(a)
}

// readOtherFile brings a file that ends before the last counted event, so only its first events can tell.
func (r *run) readOtherFile(s *site) {
	a := pick(r, s.apps)
	r.readInstead(a, pick(r, a.files[:2]), r.newEvents(fileLines/2))
}

// readFileWithSameHeader brings a file that starts like the counted one, so only the last counted event can tell.
func (r *run) readFileWithSameHeader(s *site) {
	a := pick(r, s.apps)
	f := a.files[0]
	r.readInstead(a, f, slices.Concat(f.lines[:fileLines/2], r.newEvents(len(f.lines))))
}

// skipAhead resumes beyond the counted position, as at an offset that Kafka has committed.
func (r *run) skipAhead(s *site) {
	a := pick(r, s.apps)
	f := pick(r, a.files)
	gap := r.someEvents()
	f.lines = slices.Concat(f.lines, a.expect(gap), a.expect(r.newEvents(1)))
	r.refuseReaders(a, f.readFrom(len(f.lines)-1), "would skip the events in between")
	r.count(a)
}

// startLate resumes a new source after the events that its first reader had not flushed when it died.
func (r *run) startLate(s *site) {
	a := pick(r, s.apps)
	f := &file{source: r.newName("file"), offsets: r.coin(), lines: r.someEvents()}
	r.readAndDie(a, f)
	lost := f.lines
	f.lines = slices.Concat(lost, a.expect(r.someEvents()))
	refusal := r.refuseReaders(a, f.readFrom(len(lost)), fmt.Sprint("began at position ", f.position(0)))
	if r.coin() {
		r.followFor(a, refusal)
		f.gone = len(lost)
	} else {
		a.expect(lost)
	}
	a.files = append(a.files, f)
	r.count(a)
}

// readAndDie kills a reader whose events have not reached the cluster.
func (r *run) readAndDie(a *app, f *file) {
	s := r.rightSetup(a)
	proxy, err := rig.StartProxy([]string{s.addr}, rig.Hooks{Inspect: func(m rig.Message) func() {
		if m.Args[0] == "AGG.ADD" {
			return m.Link.Sever
		}
		return nil
	}})
	r.must(err)
	defer proxy.Close()
	s.addr, s.doomed = proxy.Addr(), true
	w := r.counter(s)
	w.do(f.readFrom(0)...)
	w.kill()
	w.accepted()
}
