package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/object"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

func snapshotBytes(t testing.TB, m *machine) []byte {
	t.Helper()
	var b bytes.Buffer
	n, err := m.Snapshot().WriteTo(&b)
	if err != nil || n != int64(b.Len()) {
		t.Fatalf("wrote %d bytes of %d: %v", n, b.Len(), err)
	}
	return b.Bytes()
}

// restored writes a snapshot of a machine and restores it.
func restored(t testing.TB, m *machine) *machine {
	t.Helper()
	r, err := restore(testConfig(), bytes.NewReader(snapshotBytes(t, m)), nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// A lagging replica must not need memory for two full states while it installs a snapshot.
func TestSnapshotInstallSharesUnchangedKeysWithOldState(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "kept", "v")
	r.do("HSET", "kept-hash", "f", "v")
	r.do("SET", "changed", "v")
	r.do("SET", "expires", "v")
	slow := restored(t, r.m)
	r.do("SET", "changed", "v")
	r.do("PEXPIRE", "expires", "100000")
	kept := func(m *machine) (list []string) {
		for _, key := range []string{"kept", "kept-hash", "changed", "expires"} {
			if m.ks[0].keys.Get([]byte(key)) == slow.ks[0].keys.Get([]byte(key)) {
				list = append(list, key)
			}
		}
		return list
	}
	catchUp := func() *machine {
		caughtUp, err := slow.CatchUp(bytes.NewReader(snapshotBytes(t, r.m)))
		if err != nil {
			t.Fatal(err)
		}
		m := caughtUp.(*machine)
		if !bytes.Equal(snapshotBytes(t, m), snapshotBytes(t, r.m)) {
			t.Errorf("state after CatchUp differs from the snapshot's")
		}
		return m
	}
	if got := kept(catchUp()); !slices.Equal(got, []string{"kept", "kept-hash"}) {
		t.Errorf("shared keys = %q, want kept and kept-hash", got)
	}
	wrong := *slow.ks[0].keys.Get([]byte("kept"))
	wrong.Val.Value = object.Text("w") // simulate memory corruption
	slow.ks[0].keys.Set("kept", wrong.Val)
	if got := kept(catchUp()); !slices.Equal(got, []string{"kept-hash"}) {
		t.Errorf("keys shared with a corrupt replica = %q, want only kept-hash", got)
	}
}

// randomLog returns random encoded entries. Its first tenth has no feature level, and the rest has the highest.
func randomLog(rnd *rand.Rand, entries int) [][]byte {
	var log [][]byte
	seq, clock := uint64(0), int64(1000)
	for i := range entries {
		clock += rnd.Int64N(2000)
		e := &oplog.Entry{Epoch: 1, Term: 1, Stamp: clock, Wall: testWall + clock + rnd.Int64N(5000)}
		if i == 0 {
			e.Requests = append(e.Requests, oplog.Request{Kind: oplog.RegisterProposer, ProposerID: testProposer, Node: "n"})
		}
		if i == entries/10 {
			e.Requests = append(e.Requests, levelRequest(feature.Highest))
		}
		if i >= entries/10 {
			e.Allowance = ampleAllowance(feature.Highest)
		}
		for range 1 + rnd.IntN(8) {
			seq++
			req := oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Seq: seq, Acked: max(seq, 20) - 19}
			if rnd.IntN(10) == 0 {
				req.Seq -= uint64(rnd.IntN(10)) // some requests are duplicates, some are stale
			}
			for range 1 + rnd.IntN(3) {
				req.Calls = append(req.Calls, randomCall(rnd))
			}
			e.Requests = append(e.Requests, req)
		}
		log = append(log, e.Append(nil))
	}
	return log
}

// randomForms are commands with random replies.
var randomForms = []string{
	"SPOP key", "SPOP key count", "SRANDMEMBER key count", "HRANDFIELD key count", "ZRANDMEMBER key count", "RANDOMKEY",
	"SET key value PX ttl", "SET key value EX 1", "PEXPIRE key 500", "FLUSHDB", "TIME",
	"SET key value PXAT 1700000400000", "PEXPIREAT key 1700000500000",
}

// randomCall returns a random call of a command in the table.
func randomCall(rnd chooser) command.Call {
	for {
		all := forms
		if rnd.IntN(8) == 0 {
			all = randomForms
		}
		c := callOf(rnd.IntN(3), randomArgs(rnd, all[rnd.IntN(len(all))])...)
		if spec := DataCommands().Lookup(c.Args); spec != nil {
			if spec.ArityOK(len(c.Args)) {
				c.Args = loggedArgs(spec, c.Args)
			}
			return c
		}
	}
}

func applyBytes(t testing.TB, m *machine, b []byte) []Outcome {
	t.Helper()
	e, err := oplog.DecodeEntry(b)
	if err != nil {
		t.Fatal(err)
	}
	out, err := m.Apply(m.Index()+1, 1, e)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestMachinesApplyingSameLogReachSameState(t *testing.T) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			log := randomLog(rand.New(rand.NewPCG(seed, 1)), 600)
			a, b := newMachine(testConfig()), newMachine(testConfig())
			var held Snapshot
			var heldSum uint64
			for i, entry := range log {
				outA, outB := applyBytes(t, a, entry), applyBytes(t, b, entry)
				// Reads that are not in the log must not change the state.
				b.Read(callOf(0, "SRANDMEMBER", "a"))
				b.NoOp(callOf(0, "SET", "a", "v", "NX"))
				for j := range outA {
					if outA[j].Status != outB[j].Status || !equal(resp.List(outA[j].Replies...), resp.List(outB[j].Replies...)) {
						t.Fatalf("entry %d, request %d: replicas disagree: %v and %v", i, j, outA[j], outB[j])
					}
				}
				if a.Digest() != b.Digest() {
					t.Fatalf("the digests differ after entry %d", i)
				}
				if i%100 == 50 {
					b = restored(t, b)
				}
				if i == len(log)/2 {
					held = a.Snapshot()
					heldSum = held.Sum()
				}
			}
			if a.Snapshot().Sum() != b.Snapshot().Sum() {
				t.Fatal("replicas have different state checksums")
			}
			if !bytes.Equal(snapshotBytes(t, a), snapshotBytes(t, restored(t, a))) {
				t.Fatal("snapshot of a restored machine differs from the original")
			}
			if held.Sum() != heldSum {
				t.Fatal("later entries modified a snapshot")
			}
		})
	}
}

func TestSnapshotIsStableDuringApply(t *testing.T) {
	log := randomLog(rand.New(rand.NewPCG(9, 9)), 1000)
	m := newMachine(testConfig())
	for _, entry := range log[:500] {
		applyBytes(t, m, entry)
	}
	s := m.Snapshot()
	want := s.Sum()
	done := make(chan uint64)
	go func() {
		sum := uint64(0)
		for range 10 {
			sum = s.Sum()
		}
		done <- sum
	}()
	for _, entry := range log[500:] {
		applyBytes(t, m, entry)
	}
	if got := <-done; got != want {
		t.Fatal("concurrent Apply modified a snapshot")
	}
}

// sampleMachine returns a machine with a key of every type, a key with a deadline, a script, and a proposer
// with replies.
func sampleMachine(t testing.TB) *machine {
	r := harnessAtLevel(t, unlogged)
	for _, args := range [][]string{
		{"SET", "string", "value"}, {"SET", "lock", "owner", "PX", "30000"}, {"HSET", "hash", "f", "v", "g", "w"},
		{"RPUSH", "list", "a", "b"}, {"SADD", "set", "m", "n"}, {"ZADD", "zset", "1.5", "m", "-inf", "n"},
	} {
		r.do(args...)
	}
	r.from("10.0.0.1:4000 worker", "SET", "taken", "owner", "NX", "PX", "30000")
	r.run(callOf(1, "SET", "other", "database"), callOf(1, "HGETALL", "nosuch"), callOf(1, "GET", "nosuch"))
	r.m.tx.reset(r.m, 0)
	r.m.tx.loadScript("c3f8721cbb97f72bc19e972846bd7aaf91901658", []byte("return 0"))
	r.m.tx.commit()
	return r.m
}

func TestRestoreRejectsCorruptOrForeignSnapshot(t *testing.T) {
	good := snapshotBytes(t, sampleMachine(t))
	restore := func(b []byte, change func(c *Config)) error {
		cfg := testConfig()
		change(&cfg)
		m, err := restore(cfg, bytes.NewReader(b), nil)
		if (m == nil) != (err != nil) {
			t.Fatalf("Restore = %p, %v, want exactly one of machine and error", m, err)
		}
		return err
	}
	same := func(*Config) {}
	if err := restore(good, same); err != nil {
		t.Fatal(err)
	}
	for what, err := range map[string]error{
		"another group":  restore(good, func(c *Config) { c.Group = "us" }),
		"other seeds":    restore(good, func(c *Config) { c.Seed[1]++ }),
		"a byte more":    restore(append(bytes.Clone(good), 0), same),
		"nothing":        restore(nil, same),
		"another format": restore(append([]byte("PHSN\x63"), good[5:]...), same),
	} {
		if !errors.Is(err, codec.ErrCorrupt) {
			t.Errorf("%s: error %v, want %v", what, err, codec.ErrCorrupt)
		}
	}
	for n := range good {
		if err := restore(good[:n], same); !errors.Is(err, codec.ErrCorrupt) {
			t.Fatalf("truncated to %d bytes: error %v, want ErrSnapshot", n, err)
		}
		bad := bytes.Clone(good)
		bad[n] ^= 0x10
		if err := restore(bad, same); !errors.Is(err, codec.ErrCorrupt) {
			t.Fatalf("byte %d corrupted: error %v, want ErrSnapshot", n, err)
		}
	}
}

// failingWriter fails after a number of bytes.
type failingWriter struct{ left int }

var errDisk = errors.New("disk full")

func (w *failingWriter) Write(b []byte) (int, error) {
	w.left -= len(b)
	if w.left < 0 {
		return 0, errDisk
	}
	return len(b), nil
}

func TestSnapshotWriteToReturnsWriterError(t *testing.T) {
	s := filled(t, 10_000).m.Snapshot()
	for _, capacity := range []int{0, codec.BufferSize, 3 * codec.BufferSize} {
		if _, err := s.WriteTo(&failingWriter{capacity}); !errors.Is(err, errDisk) {
			t.Errorf("writer that fails after %d bytes: error %v, want %v", capacity, err, errDisk)
		}
	}
}

func TestLongStringsSurviveASnapshot(t *testing.T) {
	r := newHarness(t)
	r.do("SETRANGE", "long", fmt.Sprint(3*codec.BufferSize+17), "x")
	want := r.do("GET", "long")
	r.m = restored(t, r.m)
	wantReply(t, r.do("GET", "long"), want)
}

// When more keys have expired than one entry deletes, a machine restored from a snapshot must delete the same
// ones next.
func TestRestoredMachineExpiresKeysInSameOrder(t *testing.T) {
	r := newHarness(t)
	for i := range 2 * maxExpiries {
		r.do("LOCK.ACQUIRE", fmt.Sprint("k", i), "me", "100", "DELAY", "50")
	}
	r.clock += 1000
	r.apply()
	c := restored(t, r.m)
	for r.m.ks[0].keys.Len() > 0 {
		e := r.entry()
		r.apply()
		if _, err := c.Apply(r.m.Index(), 1, e); err != nil {
			t.Fatal(err)
		}
		if r.m.Digest() != c.Digest() {
			t.Fatalf("digests differ, with %d keys left in the original and %d in the restored machine",
				r.m.ks[0].keys.Len(), c.ks[0].keys.Len())
		}
	}
}
