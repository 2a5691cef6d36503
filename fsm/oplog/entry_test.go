package oplog

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const testWall = 1_700_000_000_000

func callOf(db int, args ...string) command.Call {
	c := command.Call{DB: db}
	for _, a := range args {
		c.Args = append(c.Args, []byte(a))
	}
	return c
}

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
		{
			Kind:       Exec,
			ProposerID: 5,
			Seq:        2,
			Acked:      1,
			Reads:      read,
			Calls:      []command.Call{callOf(2, "INCR", "w"), taking, callOf(0, "GET", "k")},
		},
		{
			Kind: Effects, ProposerID: 5, Seq: 3, Acked: 2, Reads: read, StateVersion: 700,
			Calls: []command.Call{callOf(2, "SREM", "w", "m")}, Replies: []resp.Value{resp.Int(1), resp.List(resp.Str("m"), resp.Null)},
		},
		{Kind: Wait, ProposerID: 6, Seq: 90, Done: []uint64{3, 88}, Calls: []command.Call{callOf(1, "BLPOP", "q", "0")}},
	}}
}

// chunkEntry returns an entry with the second and third chunk of a request.
func chunkEntry() *Entry {
	calls := []command.Call{callOf(0, "SET", "large", "a long value")}
	whole := (&Request{Kind: Run, ProposerID: 7, Seq: 3, Acked: 1, Calls: calls}).Append(nil)
	e := &Entry{Epoch: 1, Term: 8, Stamp: 123458, Wall: testWall}
	for _, from := range []int{10, 20} {
		r, _, _ := DecodeRequest(AppendChunk(nil, whole, from, from+10))
		e.Requests = append(e.Requests, r)
	}
	return e
}

// limitedEntry returns an entry with the allowance of a node that is above its limit.
func limitedEntry() *Entry {
	e := sampleEntry()
	e.Requests = append(e.Requests, Request{Kind: Acknowledge, ProposerID: 1, Acked: 4, Done: []uint64{6, 300}})
	e.Allowance = Allowance{Limit: 300 << 20, Room: -5000, Reserve: 4 << 20}
	return e
}

func TestEntryEncodingRoundTrip(t *testing.T) {
	for _, want := range []*Entry{sampleEntry(), laterEntry(), chunkEntry(), limitedEntry()} {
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
	for _, e := range []*Entry{sampleEntry(), laterEntry(), chunkEntry(), limitedEntry()} {
		good := e.Append(nil)
		for n := range good {
			if _, err := DecodeEntry(good[:n]); !errors.Is(err, ErrEntry) {
				t.Fatalf("truncated to %d bytes: error %v, want ErrEntry", n, err)
			}
		}
	}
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
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := DecodeEntry(b)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; used > 1<<20 {
			t.Errorf("%s: allocated %d bytes", what, used)
		}
		if !errors.Is(err, ErrEntry) {
			t.Errorf("%s: error %v, want ErrEntry", what, err)
		}
	}
}

// Releases wrote the golden files, and every later release must be able to read their logs.
func TestEntriesMatchGoldenFiles(t *testing.T) {
	for name, e := range map[string]*Entry{
		"entry-v1.hex": sampleEntry(), "entry-later.hex": laterEntry(), "entry-piece.hex": chunkEntry(),
		"entry-v2.hex": limitedEntry(),
	} {
		want, err := os.ReadFile(filepath.Join("testdata", name))
		if got := hex.Dump(e.Append(nil)); err != nil || got != string(want) {
			t.Errorf("encoding differs from %s (%v):\n%s", name, err, got)
		}
	}
}
