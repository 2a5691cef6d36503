package fsm

import (
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/command"
)

// largeRequest returns a SET request split into chunks.
func largeRequest(seq uint64, value string) (chunks []Request) {
	return inChunks(10, seq, callOf(0, "SET", "large", value))
}

// inChunks returns a request split into chunks of size bytes.
func inChunks(size int, seq uint64, calls ...command.Call) (chunks []Request) {
	whole := (&Request{Kind: Run, ProposerID: testProposer, Seq: seq, Acked: 1, Calls: calls}).Append(nil)
	for from := 0; from < len(whole); from += size {
		r, rest, err := DecodeRequest(AppendChunk(nil, whole, from, min(from+size, len(whole))))
		if err != nil || len(rest) > 0 {
			panic("a piece cannot be decoded")
		}
		chunks = append(chunks, r)
	}
	return chunks
}

func chunkEntry() *Entry {
	return &Entry{Epoch: 1, Term: 8, Stamp: 123458, Wall: testWall, Requests: largeRequest(3, "a long value")[1:3]}
}

// machineWithChunks returns a machine that has applied the first two chunks of a request.
func machineWithChunks(t *testing.T) *Machine {
	r := newHarness(t)
	r.do("SET", "k", "v")
	r.do("everywhere.set", "0", "flags:")
	r.do("everywhere.set", "0", "config:")
	r.apply(largeRequest(100, "a long value")[:2]...)
	return r.m
}

// A chunked request must run exactly once, with its last chunk, even if other requests and a snapshot restore
// come in between.
func TestChunkedRequestRunsOnceAfterLastChunk(t *testing.T) {
	r := newHarness(t)
	value := strings.Repeat("0123456789", 20)
	chunks := largeRequest(100, value)
	held := r.m.Snapshot()
	for i, p := range chunks {
		last := i == len(chunks)-1
		if out := r.apply(p)[0]; out.Status != Applied || (len(out.Replies) == 1) != last {
			t.Fatalf("piece %d: %+v", i, out)
		}
		switch {
		case i == 3:
			held = r.m.Snapshot()
		case i == 5:
			r.m = restored(t, r.m)
		case !last:
			r.do("INCR", "between")
		}
		if found := r.do("EXISTS", "large").Int == 1; found != last {
			t.Fatalf("after piece %d the key exists: %t", i, found)
		}
	}
	if got := r.do("GET", "large").Str; got != value {
		t.Errorf("the value is %q", got)
	}
	if u := held.m.partialRequests; len(u) != 1 || len(u[0].data) != 40 {
		t.Errorf("a snapshot has changed since it was taken: %+v", u)
	}
	r.do("DEL", "large")
	if out := r.apply(chunks...); out[len(chunks)-1].Status != Duplicate || r.do("EXISTS", "large").Int != 0 {
		t.Errorf("the request was executed twice: %+v", out)
	}
}

// The digest must cover what a chunked request stores, although it skips the contents of long strings.
func TestDigestCoversLongStringsInChunkedRequest(t *testing.T) {
	digests := map[uint64]bool{}
	for _, end := range []string{"a", "a", "b"} {
		r := newHarness(t)
		r.apply(inChunks(1000, 100, callOf(0, "APPEND", "k", strings.Repeat("x", 2*spillAt)), callOf(0, "APPEND", "k", end))...)
		if got := r.do("STRLEN", "k").Int; got != 2*spillAt+1 || r.m.sum.skipLongStrings {
			t.Errorf("the string has %d bytes", got)
		}
		digests[r.m.Digest()] = true
	}
	if len(digests) != 2 {
		t.Errorf("%d digests of two states", len(digests))
	}
}

// A request with a lost chunk must not run, and can be resent from its first chunk.
func TestRequestWithMissingChunkIsNotExecuted(t *testing.T) {
	r := newHarness(t)
	chunks := largeRequest(100, "a long value")
	rest := chunks[2:]
	if out := r.apply(slices.Concat(chunks[:1], rest)...); out[len(rest)].Status != Void {
		t.Errorf("%+v", out)
	}
	if out := r.apply(append(largeRequest(101, "other"), chunks...)...); out[len(out)-1].Status != Applied || r.do("GET", "large").Str != "a long value" {
		t.Errorf("%+v", out)
	}
	r.apply(largeRequest(102, "of an earlier term")[:1]...)
	r.m.term++
	if out := r.apply(largeRequest(102, "of an earlier term")[1:]...); out[0].Status != Void || len(r.m.partialRequests) > 0 {
		t.Errorf("%+v", out)
	}
	for seq := range uint64(maxPartialRequests + 3) {
		r.apply(largeRequest(200+seq, "never finished")[:1]...)
	}
	if n := len(r.m.partialRequests); n != maxPartialRequests {
		t.Errorf("the machine keeps pieces of %d requests", n)
	}
}
