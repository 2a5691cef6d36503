package fsm

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// sampleEntry returns an entry with the request kinds of the first release.
func sampleEntry() *Entry {
	return &Entry{
		Epoch: 1, Term: 7, Stamp: 123456, Wall: testWall, CheckIndex: 41, CheckDigest: 0xfeedfacecafebeef,
		Requests: []Request{
			{Kind: RegisterProposer, ProposerID: 0x1122334455667788, Node: "eu-1"},
			{
				Kind: Run, ProposerID: 0x1122334455667788, Seq: 3, Acked: 2,
				Reads: []command.KeyVersion{{DB: 1, Key: []byte("k"), Version: 300}},
				Calls: []command.Call{callOf(1, "SET", "k", "v"), callOf(0, "GET", "")},
			},
			{Kind: Run, ProposerID: 1, Seq: 4, Acked: 4},
		},
	}
}

// laterEntry returns an entry with the kinds of requests that were added later.
func laterEntry() *Entry {
	read := []command.KeyVersion{{DB: 2, Key: []byte("w"), Version: 9}}
	taking := callOf(3, "SETNX", "l", "me")
	taking.Client = new("10.0.0.1:4000 worker")
	return &Entry{Epoch: 1, Term: 8, Stamp: 123457, Wall: testWall, Requests: []Request{
		{Kind: Exec, ProposerID: 5, Seq: 2, Acked: 1, Reads: read, Calls: []command.Call{callOf(2, "INCR", "w"), taking, callOf(0, "GET", "k")}},
		{
			Kind: Effects, ProposerID: 5, Seq: 3, Acked: 2, Reads: read, StateVersion: 700,
			Calls: []command.Call{callOf(2, "SREM", "w", "m")}, Replies: []resp.Value{resp.Int(1), resp.List(resp.Str("m"), resp.Null)},
		},
		{Kind: Wait, ProposerID: 6, Seq: 90, Done: []uint64{3, 88}, Calls: []command.Call{callOf(1, "BLPOP", "q", "0")}},
	}}
}

func TestEntryEncodingRoundTrip(t *testing.T) {
	for _, want := range []*Entry{sampleEntry(), laterEntry(), chunkEntry()} {
		b := want.Append([]byte("before"))
		got, err := DecodeEntry(b[len("before"):])
		if err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, want %+v", got, want)
		}
	}
}

func TestRequestAndCallDecodersReturnTrailingBytes(t *testing.T) {
	want := sampleEntry().Requests[1]
	got, rest, err := DecodeRequest(append(want.Append(nil), "rest"...))
	if err != nil || string(rest) != "rest" || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, rest %q, error %v", got, rest, err)
	}
	calls, rest, err := DecodeCalls(append(AppendCalls(nil, want.Calls), "rest"...))
	if err != nil || string(rest) != "rest" || !reflect.DeepEqual(calls, want.Calls) {
		t.Fatalf("got %+v, rest %q, error %v", calls, rest, err)
	}
}

func TestEntryEncodesIdenticallyFromPreEncodedRequests(t *testing.T) {
	e := sampleEntry()
	var encoded [][]byte
	for i := range e.Requests {
		encoded = append(encoded, e.Requests[i].Append(nil))
	}
	if !bytes.Equal(e.AppendEncoded(nil, encoded...), e.Append(nil)) {
		t.Fatal("AppendEncoded and Append produce different bytes")
	}
}

func TestCorruptEntryIsRejected(t *testing.T) {
	good := sampleEntry().Append(nil)
	for what, b := range map[string][]byte{
		"nothing":         {},
		"a newer version": append([]byte{EntryVersion + 1}, good[1:]...),
		"a byte more":     append(bytes.Clone(good), 0),
		"a huge count":    append(bytes.Clone(good[:28]), 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f),
	} {
		if _, err := DecodeEntry(b); !errors.Is(err, ErrEntry) {
			t.Errorf("%s: error %v, want %v", what, err, ErrEntry)
		}
	}
	for _, e := range []*Entry{sampleEntry(), laterEntry(), chunkEntry()} {
		good := e.Append(nil)
		for n := range good {
			if _, err := DecodeEntry(good[:n]); !errors.Is(err, ErrEntry) {
				t.Fatalf("truncated to %d bytes: error %v, want ErrEntry", n, err)
			}
		}
	}
}

// FuzzDecodeEntry feeds arbitrary bytes to DecodeEntry. It must either reject them with bounded allocation, or
// return an entry that round-trips and that a machine applies or rejects without a panic.
func FuzzDecodeEntry(f *testing.F) {
	f.Add(sampleEntry().Append(nil))
	f.Add(laterEntry().Append(nil))
	f.Add(chunkEntry().Append(nil))
	for _, b := range randomLog(rand.New(rand.NewPCG(1, 1)), 5) {
		f.Add(b)
	}
	for _, b := range oversizedCountEntries(64) {
		f.Add(b)
	}
	table := DataCommands()
	f.Fuzz(func(t *testing.T, b []byte) {
		var e *Entry
		var err error
		boundedAlloc(t, len(b), func() { e, err = DecodeEntry(b) })
		if err != nil {
			if !errors.Is(err, ErrEntry) || e != nil {
				t.Fatalf("DecodeEntry = %v, %v, want nil and ErrEntry", e, err)
			}
			return
		}
		again, err := DecodeEntry(e.Append(nil))
		if err != nil || !reflect.DeepEqual(again, e) {
			t.Fatalf("round trip of %+v = %+v, %v", e, again, err)
		}
		cfg := testConfig()
		cfg.Table = table
		cfg.OnPanic = func(command string, panicked any) { t.Errorf("%s panicked: %v", command, panicked) }
		m := newMachine(cfg)
		if _, err := m.Apply(1, e.Term, e); err != nil && !errors.Is(err, ErrEntry) {
			t.Fatal(err)
		}
	})
}

// oversizedCountEntries returns entries in which one count (of requests, reads, calls or arguments) is as large
// as the remaining length permits, followed by garbage.
func oversizedCountEntries(trailingBytes int) map[string][]byte {
	behind := bytes.Repeat([]byte{0xff}, trailingBytes)
	head := (&Entry{Epoch: 1}).appendHeader(nil, 1)
	run := (&Request{Kind: Run}).Append(head)
	run = run[:len(run)-2] // strip the counts of reads and calls
	lie := func(least int) []byte {
		return append(binary.AppendUvarint(nil, uint64(trailingBytes/least)), behind...)
	}
	return map[string][]byte{
		"requests":  slices.Concat(head[:len(head)-1], lie(minRequest)),
		"reads":     slices.Concat(run, lie(minReadVersion)),
		"calls":     slices.Concat(run, []byte{0}, lie(minCall)),
		"arguments": slices.Concat(run, []byte{0, 1, 0}, lie(minString)),
	}
}

// A corrupt count must not cause a large allocation, because requests from other nodes are decoded before any
// validation.
func TestOversizedCountDoesNotCauseLargeAllocation(t *testing.T) {
	for what, b := range oversizedCountEntries(1 << 20) {
		var err error
		boundedAlloc(t, 0, func() { _, err = DecodeEntry(b) })
		if !errors.Is(err, ErrEntry) {
			t.Errorf("%s: error %v, want ErrEntry", what, err)
		}
	}
}

// The golden files were written by releases. Every later release must be able to read their logs and snapshots.
func TestEntriesAndSnapshotsMatchGoldenFiles(t *testing.T) {
	for name, got := range map[string][]byte{
		"entry-v1.hex":    sampleEntry().Append(nil),
		"entry-later.hex": laterEntry().Append(nil),
		"snapshot-v1.hex": snapshotBytes(t, sampleMachine(t)),
		"snapshot-v2.hex": snapshotBytes(t, migratedMachine(t)),
		"snapshot-v4.hex": snapshotBytes(t, machineWithReceipts(t)),
		"entry-piece.hex": chunkEntry().Append(nil),
		"snapshot-v3.hex": snapshotBytes(t, machineWithChunks(t)),

		"snapshot-v4-jobs.hex": snapshotBytes(t, machineWithJobs(t)),
		"snapshot-v5.hex":      snapshotBytes(t, machineWithAbsoluteDeadline(t)),
	} {
		path := filepath.Join("testdata", name)
		if *update {
			if err := os.WriteFile(path, []byte(hex.Dump(got)), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if hex.Dump(got) != string(want) {
			t.Errorf("encoding differs from golden file %s:\n%s", name, hex.Dump(got))
		}
	}
	for name, same := range map[string]*machine{"snapshot-v1.hex": sampleMachine(t), "snapshot-v2.hex": migratedMachine(t), "snapshot-v3.hex": machineWithChunks(t), "snapshot-v4.hex": machineWithReceipts(t), "snapshot-v4-jobs.hex": machineWithJobs(t),
		"snapshot-v5.hex": machineWithAbsoluteDeadline(t)} {
		b := undump(t, filepath.Join("testdata", name))
		m, err := restore(migrationConfig(), bytes.NewReader(b), nil)
		if err != nil || m.Snapshot().Sum() != same.Snapshot().Sum() {
			t.Fatalf("golden file %s does not restore to the expected state: %v", name, err)
		}
	}
}

// undump reads the output of [hex.Dump].
func undump(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var digits strings.Builder
	for line := range strings.Lines(string(text)) {
		if len(line) > 58 {
			digits.WriteString(strings.ReplaceAll(line[10:58], " ", ""))
		}
	}
	b, err := hex.DecodeString(digits.String())
	if err != nil {
		t.Fatal(err)
	}
	return b
}
