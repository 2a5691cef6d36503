package fsm

import (
	"bytes"
	"fmt"
	"testing"

	"phonond/fsm/internal/oldlevel"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// Size limits of a fuzzed log.
const (
	maxFuzzEntries = 64
	maxFuzzCalls   = 4
)

// fuzzStep is a generated log entry, with its effect on the reference machine.
type fuzzStep struct {
	entry    []byte
	term     uint64
	outcomes string
	digest   uint64
}

// logWriter generates a log as leaders would, with choices taken from a fuzz tape. It also applies the log to a
// machine, because later entries depend on the state.
type logWriter struct {
	*tape
	m     *machine
	level int // the feature level of the leaders
	term  uint64
	stamp int64
	seq   [3]uint64 // sequence number of each proposer's last request
	steps []fuzzStep
}

// newLogWriter returns a writer of a log that mostly begins at the highest feature level, and otherwise may rise to it.
func newLogWriter(program []byte, cfg Config) *logWriter {
	w := &logWriter{tape: &tape{program}, m: newMachine(cfg), level: feature.Highest, term: 1, stamp: 1000}
	if w.oneIn(4) {
		w.level = pick(w, feature.Lowest, oldlevel.Owners, oldlevel.Attempts, oldlevel.Jobs, unlogged)
	}
	return w
}

// entry generates the next entry. It varies the proposers (known or unknown), the requests (new, duplicate,
// late, early, acknowledged), the timestamp (still, advancing, jumping, going back), the term and epoch
// (current or stale), the allowance (ample, scarce or exceeded), and whether the entry carries a digest to check.
func (w *logWriter) entry() *oplog.Entry {
	w.stamp += pick[int64](w, 0, 1, 150, 1000, 30_000, -400, ProposerIdleTimeout+1)
	if w.oneIn(8) {
		w.term++
	}
	e := &oplog.Entry{
		Epoch: w.m.epoch, Term: w.term, Stamp: w.stamp,
		Wall: testWall + w.stamp + pick[int64](w, 0, 900, -900, 3_600_000, -3_600_000),
	}
	if w.oneIn(16) {
		e.Epoch += pick[uint64](w, 1, ^uint64(0))
	}
	if w.oneIn(16) {
		e.Term--
	}
	if n := len(w.steps); n > 0 && w.oneIn(4) {
		i := n - 1 - w.IntN(n)
		e.CheckIndex, e.CheckDigest = uint64(i+1), w.steps[i].digest
	}
	if w.oneIn(32) {
		w.level = feature.Highest
	}
	if w.m.level < w.level {
		e.Requests = append(e.Requests, levelRequest(w.level))
	}
	if e.Allowance = ampleAllowance(w.level); e.Allowance.Limited() && w.oneIn(8) {
		room := pick[int64](w, 300, 0, -300)
		e.Allowance = oplog.Allowance{Limit: max(w.m.DataBytes()+room, 0), Room: room, Reserve: 300}
	}
	for range 1 + w.IntN(3) {
		e.Requests = append(e.Requests, w.request())
	}
	return e
}

func (w *logWriter) request() oplog.Request {
	i := w.IntN(len(w.seq))
	r := oplog.Request{Kind: oplog.Run, ProposerID: uint64(i), Seq: w.seq[i] + 1}
	if r.Seq == 1 || w.oneIn(16) {
		r.Kind, r.Node = oplog.RegisterProposer, "n"
		if r.Seq == 1 {
			w.seq[i]++
		}
		return r
	}
	if w.level >= feature.Allowances && w.oneIn(16) {
		return oplog.Request{Kind: oplog.Acknowledge, ProposerID: r.ProposerID, Acked: r.Seq}
	}
	switch w.IntN(8) {
	case 6: // resend an earlier request
		r.Seq -= uint64(w.IntN(int(min(r.Seq, 6))))
	case 7: // out of order: skip some sequence numbers
		r.Seq += uint64(w.IntN(3))
	}
	w.seq[i] = max(w.seq[i], r.Seq)
	switch w.IntN(4) {
	case 1:
		r.Acked = r.Seq
	case 2:
		r.Acked = r.Seq - uint64(w.IntN(int(min(r.Seq, 4))))
	case 3:
		r.Acked = r.Seq + 1
	}
	if w.oneIn(4) {
		r.Reads = append(r.Reads, w.read())
	}
	switch {
	case w.oneIn(6):
		r.Kind, r.Calls = oplog.Wait, []command.Call{w.waitCall()}
		for range w.IntN(3) {
			r.Done = append(r.Done, uint64(w.IntN(int(r.Seq)+1)))
		}
		return r
	case w.oneIn(6):
		r.Kind = oplog.Exec
	case w.oneIn(6):
		r.Kind, r.Replies = oplog.Effects, []resp.Value{resp.Int(w.IntN(9))}
		r.StateVersion = pick(w, 0, w.m.version, w.m.version+1)
	}
	for range w.IntN(maxFuzzCalls) {
		r.Calls = append(r.Calls, randomCall(w))
	}
	return r
}

// waitCall returns a blocking call for keys that other calls create.
func (w *logWriter) waitCall() command.Call {
	key := func() string { return pick(w, sample["key"]...) }
	return callOf(w.IntN(3), pick(w,
		[]string{"BLPOP", key(), key(), "0"},
		[]string{"BRPOP", key(), "0"},
		[]string{"BLMOVE", key(), key(), "LEFT", "RIGHT", "0"},
		[]string{"BZPOPMIN", key(), key(), "0"},
		[]string{"BLMPOP", "0", "2", key(), key(), "LEFT", "COUNT", "2"},
		[]string{"BZMPOP", "0", "1", key(), "MAX"},
		[]string{"BRPOPLPUSH", key(), key(), "0"},
		[]string{"XREADGROUP", "GROUP", "g1", "c1", "BLOCK", "0", "STREAMS", "st", ">"},
		[]string{"XREADGROUP", "GROUP", "g1", "c2", "COUNT", "1", "BLOCK", "0", "STREAMS", "st", "st2", ">", ">"},
	)...)
}

// read returns an element of a transaction's read set: a key with its current version or a wrong one.
func (w *logWriter) read() command.KeyVersion {
	r := command.KeyVersion{DB: w.IntN(3), Key: []byte(pick(w, sample["key"]...))}
	if e := (&view{untracked: w.m}).findIn(r.DB, r.Key); e != nil {
		r.Version = e.revision.version()
	}
	if w.oneIn(4) {
		r.Version++
	}
	return r
}

// write generates and applies entries until the tape ends.
func (w *logWriter) write(t *testing.T) {
	for w.more() && len(w.steps) < maxFuzzEntries {
		s := fuzzStep{entry: w.entry().Append(nil), term: w.term}
		s.outcomes = applied(t, w.m, &s)
		s.digest = w.m.Digest()
		w.steps = append(w.steps, s)
	}
}

// applied applies the entry of a step and returns the outcomes.
func applied(t *testing.T, m *machine, s *fuzzStep) string {
	t.Helper()
	e, err := oplog.DecodeEntry(s.entry)
	if err != nil {
		t.Fatal(err)
	}
	counter, clock := m.counter, m.clock
	outcomes, err := m.Apply(m.index+1, s.term, e)
	if err != nil {
		t.Fatal(err)
	}
	if m.counter < counter || m.clock < clock {
		t.Fatalf("entry %d went backwards: token counter %d to %d, clock %d to %d", m.index, counter, m.counter, clock, m.clock)
	}
	var b []byte
	for _, o := range outcomes {
		b = append(b, byte(o.Status))
		for _, r := range o.Replies {
			b = r.AppendBinary(b)
		}
	}
	return string(b)
}

// follow applies the same log to another machine and compares the results.
func follow(t *testing.T, who string, m *machine, steps []fuzzStep) {
	t.Helper()
	for i := range steps {
		s := &steps[i]
		if got := applied(t, m, s); got != s.outcomes || m.Digest() != s.digest {
			t.Fatalf("%s machine, entry %d: replies\n%q\nand digest %x, want\n%q\nand %x",
				who, m.index, got, m.Digest(), s.outcomes, s.digest)
		}
	}
}

// FuzzMachines checks that the same log yields the same state and replies on five machines: one applies the
// whole log; one takes a snapshot midway, and writes it out while applying further entries and serving reads;
// one is a preview that runs ahead from there; one is restored from that snapshot; and one lags and catches up
// from it.
func FuzzMachines(f *testing.F) {
	for i := range uint64(16) {
		f.Add(randomTape(i, 600), uint8(3*i), uint8(i))
	}
	cfg := testConfig()
	f.Fuzz(func(t *testing.T, program []byte, at, lag uint8) {
		cfg := cfg
		cfg.OnPanic = func(command string, panicked any) { t.Errorf("%s panicked: %v", command, panicked) }
		w := newLogWriter(program, cfg)
		w.write(t)
		taken := int(at) % (len(w.steps) + 1)
		writing := min(taken+int(lag)%8, len(w.steps))

		second := newMachine(cfg)
		follow(t, "second", second, w.steps[:taken])
		s, preview := second.Snapshot(), second.Preview().(*machine)
		follow(t, "preview", preview, w.steps[taken:])
		for i := range w.steps[taken:writing] {
			readOutsideLog(second, i)
			follow(t, "second", second, w.steps[taken+i:taken+i+1])
		}
		var b bytes.Buffer
		if _, err := s.WriteTo(&b); err != nil {
			t.Fatal(err)
		}
		third, err := restore(cfg, bytes.NewReader(b.Bytes()), nil)
		if err != nil {
			t.Fatal(err)
		}
		checkInvariants(t, third)
		slow := newMachine(cfg)
		follow(t, "slow", slow, w.steps[:taken/2])
		before := snapshotBytes(t, slow)
		fourth, err := restore(cfg, &b, slow)
		if err != nil {
			t.Fatal(err)
		}
		checkInvariants(t, fourth)
		follow(t, "second", second, w.steps[writing:])
		follow(t, "third", third, w.steps[taken:])
		follow(t, "fourth", fourth, w.steps[taken:])
		if after := snapshotBytes(t, slow); !bytes.Equal(before, after) {
			t.Fatalf("writes after CatchUp changed the earlier machine from\n%x\nto\n%x", before, after)
		}
		checkInvariants(t, w.m)
		first := snapshotBytes(t, w.m)
		for who, m := range map[string]*machine{"second": second, "preview": preview, "third": third, "fourth": fourth} {
			if got := snapshotBytes(t, m); !bytes.Equal(got, first) {
				t.Fatalf("state of the %s machine:\n%x\nwant\n%x", who, got, first)
			}
		}
	})
}

// readOutsideLog calls Read and NoOp, which must not change the state.
func readOutsideLog(m *machine, i int) {
	for _, c := range []command.Call{
		callOf(i%3, "SRANDMEMBER", "a"), callOf(i%3, "RANDOMKEY"), callOf(0, "SET", "b", fmt.Sprint(i), "NX"), callOf(i%3, "HGETALL", "c"),
	} {
		m.Read(c)
		m.NoOp(c)
	}
}
