package raftshim

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"runtime"
	"testing"
	"weak"

	"github.com/hashicorp/raft"
)

// The test uses a log as raft does, and compares reads with and without the cache and stub layers.
func TestReadsThroughLogCacheMatchUnderlyingLog(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	store := raft.NewInmemStore()
	cache := newStubLog(&logCache{LogStore: store})
	large := make([]byte, StubThreshold)
	next := uint64(1)
	for range 3000 {
		switch rnd.IntN(20) {
		default:
			var ls []*raft.Log
			for range 1 + rnd.IntN(20) {
				l := &raft.Log{Index: next, Term: uint64(rnd.IntN(1000)), Data: make([]byte, rnd.IntN(100))}
				if rnd.IntN(3) == 0 {
					l.Data = large
				}
				ls = append(ls, l)
				next++
			}
			must(t, cache.StoreLogs(ls))
		case 0: // truncate a suffix, as when a new leader overwrites it
			if first, _ := store.FirstIndex(); first > 0 {
				from := max(first, next-min(next-1, uint64(1+rnd.IntN(700))))
				must(t, cache.DeleteRange(from, next-1))
				next = from
			}
		case 1: // compact a prefix, as after a local snapshot
			if first, _ := store.FirstIndex(); first > 0 && next-first > 2 {
				must(t, cache.DeleteRange(first, first+uint64(rnd.Int64N(int64(next-first-1)))))
			}
		case 2: // delete the whole log, as after a snapshot from the leader
			if first, _ := store.FirstIndex(); first > 0 {
				must(t, cache.DeleteRange(first, next-1))
				next += uint64(rnd.IntN(1000))
			}
		}
		for range 20 {
			i := max(next, 800) - uint64(rnd.IntN(800))
			var got, want raft.Log
			gotErr, wantErr := cache.GetLog(i, &got), store.GetLog(i, &want)
			if len(got.Data) >= StubThreshold {
				t.Fatalf("entry %d was returned with %d bytes of data, want a stub", i, len(got.Data))
			}
			if full, err := cache.expand(&got); err == nil {
				got = *full
			} else {
				gotErr = err
			}
			if !errors.Is(gotErr, wantErr) || got.Index != want.Index || got.Term != want.Term || !bytes.Equal(got.Data, want.Data) {
				t.Fatalf("GetLog(%d) = %v, %v; want %v, %v", i, got, gotErr, want, wantErr)
			}
		}
	}
}

// Raft passes a pointer into the entry's future, which later holds the replies.
func TestLogCacheDoesNotKeepFuturesAlive(t *testing.T) {
	cache := &logCache{LogStore: discardLogs{}}
	entry := &raft.Log{Index: 1}
	future := weak.Make(entry)
	must(t, cache.StoreLog(entry))
	runtime.GC()
	if future.Value() != nil {
		t.Error("the cache refers to the caller's entry")
	}
	must(t, cache.GetLog(1, new(raft.Log)))
}

type discardLogs struct{ raft.LogStore }

func (discardLogs) StoreLogs([]*raft.Log) error { return nil }

func TestLogCacheIsBoundedByCountAndBytes(t *testing.T) {
	for _, size := range []int{0, 1 << 10, 1 << 20, cachedBytes + 1} {
		cache := &logCache{LogStore: newDisk()}
		kept := func() (n, bytes int) {
			for _, l := range cache.ring {
				if l.Index != 0 {
					n, bytes = n+1, bytes+len(l.Data)
				}
			}
			return n, bytes
		}
		data := make([]byte, size)
		for i := range min(2*cachedEntries, 4*cachedBytes/(size+1)) {
			must(t, cache.StoreLog(&raft.Log{Index: uint64(i + 1), Data: data[:size:size]}))
			n, bytes := kept()
			if n > cachedEntries || bytes > cachedBytes || bytes != cache.bytes || uint64(n) != cache.end-cache.first {
				t.Fatalf("entry size %d: cache holds %d entries of %d bytes, and counts %d entries of %d bytes; want equal and within bounds",
					size, n, bytes, cache.end-cache.first, cache.bytes)
			}
		}
		if n, bytes := kept(); size <= 1<<20 && n < cachedEntries && bytes < cachedBytes-size {
			t.Errorf("entry size %d: cache holds only %d entries of %d bytes, want it full", size, n, bytes)
		}
	}
	failing := newDisk()
	failing.writeErr = errDisk
	cache := &logCache{LogStore: failing}
	if err := cache.StoreLog(&raft.Log{Index: 1}); !errors.Is(err, errDisk) || cache.end != 0 {
		t.Errorf("failed write = %v, want errDisk and nothing cached", err)
	}
}
