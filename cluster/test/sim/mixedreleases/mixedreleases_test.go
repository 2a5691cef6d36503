// Package mixedreleases_test applies generated logs with the state machine of a release and with today's, at the
// release's feature level, and compares digests and replies. A difference would change what a stored log replays to, and
// with 0.7.0 it would also halt nodes during an upgrade. The simulation cannot show either, because all its nodes run
// today's code.
package mixedreleases_test

import (
	"bytes"
	"encoding/gob"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/test/sim/generator"
	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history/suite"
)

var (
	logs  = flag.Int("logs", 100, "how many logs to apply with each release")
	first = flag.Uint64("first", 1, "the seed of the first log")
)

const entriesPerLog = 200

// release is one whose entries today's code must replay.
type release struct {
	number string
	level  int
	// source adapts testdata/replay.go.txt to the release's packages.
	source *strings.Replacer
}

var releases = []release{
	{"0.3.0", 5, strings.NewReplacer(`"phonond/fsm/oplog"`, "", "oplog.", "fsm.")},
	{"0.4.0", 6, strings.NewReplacer()},
	{"0.5.0", 7, strings.NewReplacer()},
	{"0.6.0", 8, strings.NewReplacer()},
	{"0.7.0", 9, strings.NewReplacer()},
}

func TestReleasesApplyLogsAsTodaysCodeDoes(t *testing.T) {
	for _, r := range releases {
		t.Run(r.number, func(t *testing.T) {
			t.Parallel()
			old, calls := startReplica(t, r), 0
			for seed := *first; seed < *first+uint64(*logs) && !t.Failed(); seed++ {
				synctest.Test(t, func(t *testing.T) { // the generator reads the clock
					l := newLog(t, r, seed, old)
					for range entriesPerLog {
						calls += l.appendEntry()
					}
				})
			}
			t.Logf("%d calls", calls)
		})
	}
}

// step and result are those of testdata/replay.go.txt.
type step struct {
	Seed, Index, Term uint64
	Entry, Snapshot   []byte // the snapshot, if any, replaces the state before the entry
}

type result struct {
	Digest  uint64
	Replies [][]byte
	Err     string
}

// replica is a process with the state machine of a release.
type replica struct {
	in       *gob.Encoder
	out      *gob.Decoder
	commands map[string]bool // the names in the release's table
}

func startReplica(t *testing.T, r release) replica {
	dir := t.TempDir()
	if err := proctest.Export(t.Context(), r.number, dir); err != nil {
		t.Skipf("the git history lacks release %s: %v", r.number, err)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	source, err := os.ReadFile("testdata/replay.go.txt")
	must(err)
	must(os.WriteFile(filepath.Join(dir, "replay.go"), []byte(r.source.Replace(string(source))), 0o600))
	program := filepath.Join(dir, "replay")
	must(proctest.BuildFrom(t.Context(), dir, "replay.go", program))
	cmd := exec.Command(program)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	must(err)
	out, err := cmd.StdoutPipe()
	must(err)
	must(cmd.Start())
	t.Cleanup(func() {
		must(in.Close())
		must(cmd.Wait())
	})
	old := replica{in: gob.NewEncoder(in), out: gob.NewDecoder(out)}
	must(old.out.Decode(&old.commands))
	return old
}

// plan is that of testdata/replay.go.txt.
type plan struct{}

func (plan) Of(key []byte) (from, to string, slot int) {
	if bytes.Contains(key, []byte("{mix:b}")) {
		return "g", "other", len(key)
	}
	if bytes.HasSuffix(key, []byte("1")) {
		return "other", "g", len(key)
	}
	return "g", "g", 0
}

// log generates entries, and applies each with both state machines.
type log struct {
	release
	t       *testing.T
	seed    uint64
	rng     *rand.Rand
	clients []*generator.Client
	old     replica
	today   fsm.Machine
	began   time.Time
	term    uint64
	seq     uint64
}

var sessions = []string{"a@g", "b@g", "c@g"}

func newLog(t *testing.T, r release, seed uint64, old replica) *log {
	l := &log{release: r, t: t, seed: seed, rng: suite.Rand(seed, "log"), old: old, began: time.Now(), term: 1}
	l.today = fsm.New(fsm.Config{
		Group: "g", Seed: [2]uint64{seed, 1}, Table: fsm.DataCommands(),
		ParsePlan: func(string) (fsm.MigrationPlan, error) { return plan{}, nil },
	})
	// A generator favours one kind of commands. With several, each kind meets others on the same keys.
	for i := range uint64(3) {
		c := generator.New(3*seed+i, false).Client(l.rng)
		for _, id := range sessions {
			c.Learn([][]string{{"session.open"}}, []resp.Value{resp.Str(id)})
		}
		l.clients = append(l.clients, c)
	}
	return l
}

func pick[T any](rng *rand.Rand, list ...T) T { return list[rng.IntN(len(list))] }

// internalCommand returns a command that nodes send for sessions, restores and migrations.
func (l *log) internalCommand() []string {
	id, slot := pick(l.rng, sessions...), strconv.Itoa(l.rng.IntN(40))
	if l.rng.IntN(3) > 0 {
		return pick(l.rng, []string{"session.put", id, "5000", "name", "", "client", "", "0"},
			[]string{"session.put", id, "1000", "name", "", "client", "", "0"},
			[]string{fsm.SessionRetire, id, "expired", "200", pick(l.rng, "1", "1000")},
			[]string{fsm.SessionStop, id, pick(l.rng, "", "expired"), pick(l.rng, "1", "200")}, []string{"session.drain", id, "2"})
	}
	if l.rng.IntN(10) == 0 {
		return []string{pick(l.rng, fsm.LoadBackup, fsm.RestoreReferences), l.backupItems()}
	}
	number := strconv.FormatUint(max(l.today.Migration().Number+uint64(l.rng.IntN(2)), 1), 10) // the first migration has number 1
	return pick(l.rng, []string{fsm.MoveLoad, number, l.block()}, []string{"move.begin", number, "plan"},
		[]string{"move.close", number, slot}, []string{"move.clear", number, slot, "0"},
		[]string{"move.open", number, "other", slot}, []string{fsm.MoveHalt, number, "plan"}, []string{"move.settle", number, "final"})
}

// block returns some of the group's keys as a migration sends them.
func (l *log) block() string {
	state := l.today.Backup()
	for block := range state.MigrationBlocks(fsm.BackupBlock, state.OrphanedKeys(100)) {
		return string(block)
	}
	return ""
}

// backupItems returns some of the group's keys as today's backups hold them.
func (l *log) backupItems() string {
	var raw []byte
	for block := range l.today.Backup().Blocks(fsm.BackupBlock) {
		items, err := block.Items()
		if err != nil {
			l.t.Fatal(err)
		}
		for _, item := range items {
			raw = append(raw, item.Raw...)
		}
		break
	}
	return string(raw)
}

// request returns a client's request as a node logs it, and its commands.
func (l *log) request() (r oplog.Request, sent [][]string) {
	l.seq++
	r = oplog.Request{Kind: oplog.Run, ProposerID: 1, Seq: l.seq, Acked: l.seq}
	commands, _, exec := pick(l.rng, l.clients...).Draw()
	if exec {
		r.Kind = oplog.Exec
	}
	if l.rng.IntN(15) == 0 {
		commands = [][]string{l.internalCommand()}
	}
	for _, args := range commands {
		c := fsm.Call(args...)[0]
		if c.Spec == nil || c.Spec.RunsScript() || !c.Spec.ArityOK(len(args)) {
			continue // a node answers or rejects it, or a leader logs its effects
		}
		if c.Spec.Rewrite != nil {
			c.Args = c.Spec.Rewrite(c.Args)
		}
		if !l.old.commands[fsm.DataCommands().Lookup(c.Args).Name] {
			continue
		}
		if c.Spec.Has(command.SessionAware) && l.rng.IntN(2) == 0 { // a session without a user admits restricted ones
			c.Client = new(command.Signature("client", "", "app", ""))
		}
		r.Calls, sent = append(r.Calls, c), append(sent, args)
	}
	if len(r.Calls) == 1 && r.Calls[0].Spec.Has(command.Blocking|command.Write) {
		if ms, errReply := fsm.BlockTimeout(r.Calls[0].Args); ms >= 0 && !errReply.IsError() {
			r.Kind = oplog.Wait
		}
	}
	return r, sent
}

// appendEntry applies the next entry with both state machines, and returns its number of calls.
func (l *log) appendEntry() (calls int) {
	time.Sleep(time.Millisecond << l.rng.IntN(10))
	if l.rng.IntN(100) == 0 {
		l.term++
	}
	e := oplog.Entry{Epoch: l.today.Epoch(), Term: l.term, Stamp: time.Since(l.began).Milliseconds(), Wall: time.Now().UnixMilli()}
	e.Requests = []oplog.Request{{Kind: oplog.RegisterProposer, ProposerID: 1}}
	if l.level >= fsm.FirstLoggedLevel && l.today.Level() == 0 {
		e.Requests = append(e.Requests, oplog.Request{Kind: oplog.FromLeader, Calls: fsm.Call(fsm.SetLevel, strconv.Itoa(l.level))})
	}
	sent := make([][][]string, len(e.Requests))
	for range 1 + l.rng.IntN(3) {
		r, commands := l.request()
		e.Requests, sent, calls = append(e.Requests, r), append(sent, commands), calls+len(commands)
	}
	s := step{Seed: l.seed, Index: l.today.Index() + 1, Term: l.term, Entry: e.Append(nil)}
	if l.rng.IntN(50) == 0 {
		var snapshot bytes.Buffer
		if _, err := l.today.Snapshot().WriteTo(&snapshot); err != nil {
			l.t.Fatal(err)
		}
		s.Snapshot = snapshot.Bytes()
	}
	outcomes, err := l.today.Apply(s.Index, s.Term, &e)
	if err != nil {
		l.t.Fatal(err)
	}
	var replies []resp.Value
	for i, o := range outcomes {
		replies = append(replies, o.Replies...)
		for _, c := range l.clients {
			c.Learn(sent[i], o.Replies[:min(len(sent[i]), len(o.Replies))])
		}
	}
	if why := l.difference(s, replies); why != "" {
		l.t.Fatalf("VIOLATION in log %d, entry %d: %s\ncommands: %.100q", l.seed, s.Index, why, slices.Concat(sent...))
	}
	return calls
}

// difference applies a step with the release, and describes how the result differs from today's, if it does.
func (l *log) difference(s step, replies []resp.Value) string {
	var old result
	if err := l.old.in.Encode(s); err != nil {
		return err.Error()
	}
	switch err := l.old.out.Decode(&old); {
	case err != nil:
		return err.Error()
	case old.Err != "":
		return "the release halts: " + old.Err
	case old.Digest != l.today.Digest():
		return "the digests differ"
	case len(old.Replies) != len(replies):
		return fmt.Sprintf("the release has %d replies, today's code %d", len(old.Replies), len(replies))
	}
	for i, encoded := range old.Replies {
		reply, _, err := resp.DecodeBinary(encoded)
		if err != nil {
			return err.Error()
		}
		// The wording of errors is free, except for what the digest covers.
		was, is := errtext.Prefixes(reply).AppendBinary(nil), errtext.Prefixes(replies[i]).AppendBinary(nil)
		if !bytes.Equal(was, is) {
			return fmt.Sprintf("reply %d is %.300q, but was %.300q", i, is, was)
		}
	}
	return ""
}
