package fsm

import (
	"slices"
	"strings"
	"testing"

	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// largeRequest returns a SET request split into chunks.
func largeRequest(seq uint64, value string) (chunks []oplog.Request) {
	return inChunks(10, seq, callOf(0, "SET", "large", value))
}

// inChunks returns a request split into chunks of size bytes.
func inChunks(size int, seq uint64, calls ...command.Call) (chunks []oplog.Request) {
	whole := (&oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Seq: seq, Acked: 1, Calls: calls}).Append(nil)
	for from := 0; from < len(whole); from += size {
		r, rest, err := oplog.DecodeRequest(oplog.AppendChunk(nil, whole, from, min(from+size, len(whole))))
		if err != nil || len(rest) > 0 {
			panic("cannot decode chunk")
		}
		chunks = append(chunks, r)
	}
	return chunks
}

// machineWithChunks returns a machine that has applied the first two chunks of a request.
func machineWithChunks(t *testing.T) *machine {
	r := harnessAtLevel(t, unlogged)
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
			t.Fatalf("chunk %d: outcome %+v, want Applied, with a reply only for the last chunk", i, out)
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
			t.Fatalf("after chunk %d: key exists = %t, want it only after the last chunk", i, found)
		}
	}
	if got := r.do("GET", "large").Str; got != value {
		t.Errorf("GET large = %q, want the reassembled value", got)
	}
	if u := held.(*snapshot).m.partialRequests; len(u) != 1 || len(u[0].data) != 40 {
		t.Errorf("later chunks modified an earlier snapshot: %+v", u)
	}
	r.do("DEL", "large")
	if out := r.apply(chunks...); out[len(chunks)-1].Status != Duplicate || r.do("EXISTS", "large").Int != 0 {
		t.Errorf("resent chunks: outcomes %+v, want Duplicate", out)
	}
}

// The digest must cover what a chunked request stores, although it skips the contents of long strings.
func TestDigestCoversLongStringsInChunkedRequest(t *testing.T) {
	digests := map[uint64]bool{}
	for _, end := range []string{"a", "a", "b"} {
		r := newHarness(t)
		r.apply(inChunks(1000, 100, callOf(0, "APPEND", "k", strings.Repeat("x", 2*spillAt)), callOf(0, "APPEND", "k", end))...)
		if got := r.do("STRLEN", "k").Int; got != 2*spillAt+1 || r.m.sum.skipLongStrings {
			t.Errorf("STRLEN k = %d is wrong, or skipLongStrings is still set", got)
		}
		digests[r.m.Digest()] = true
	}
	if len(digests) != 2 {
		t.Errorf("got %d distinct digests for two distinct states", len(digests))
	}
}

// A request with a lost chunk must not run, and can be resent from its first chunk.
func TestRequestWithMissingChunkIsNotExecuted(t *testing.T) {
	r := newHarness(t)
	chunks := largeRequest(100, "a long value")
	rest := chunks[2:]
	if out := r.apply(slices.Concat(chunks[:1], rest)...); out[len(rest)].Status != Void {
		t.Errorf("after a missing chunk: outcomes %+v, want Void", out)
	}
	out := r.apply(append(largeRequest(101, "other"), chunks...)...)
	if out[len(out)-1].Status != Applied || r.do("GET", "large").Str != "a long value" {
		t.Errorf("after resending all chunks: outcomes %+v, want Applied", out)
	}
	r.apply(largeRequest(102, "of an earlier term")[:1]...)
	r.m.term++
	if out := r.apply(largeRequest(102, "of an earlier term")[1:]...); out[0].Status != Void || len(r.m.partialRequests) > 0 {
		t.Errorf("chunks from two terms: outcomes %+v, want Void", out)
	}
	for seq := range uint64(maxPartialRequests + 3) {
		r.apply(largeRequest(200+seq, "never finished")[:1]...)
	}
	if n := len(r.m.partialRequests); n != maxPartialRequests {
		t.Errorf("machine keeps %d partial requests, want maxPartialRequests", n)
	}
}

// A value keeps the buffer in which its request was reassembled, but only if little else would stay in memory.
func TestLargeValueIsNotCopiedAfterReassembly(t *testing.T) {
	const size = 1 << 20
	value := strings.Repeat("x", size)
	for values, want := range map[int]uint64{1: 1, 2: 4} {
		r := newHarness(t)
		chunks := inChunks(size/4, 100, slices.Repeat([]command.Call{callOf(0, "SET", "large", value)}, values)...)
		before := allocated()
		r.apply(chunks...)
		if got := (allocated() - before) / size; got != want || r.do("GET", "large").Str != value {
			t.Errorf("%d values: allocated %d MiB, want %d, or the value is wrong", values, got, want)
		}
	}
}
