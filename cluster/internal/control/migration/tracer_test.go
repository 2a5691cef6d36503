package migration_test

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// chunkTracer follows the chunks of migrations with one source and one target, in the entries that leaders apply.
type chunkTracer struct {
	mu     sync.Mutex
	chunks []tracedChunk // closed but not cleared
	chunkStats
}

type chunkStats struct {
	total, inFlight, most int           // chunks: all so far, those in flight now, and the most at a time
	longest               time.Duration // from closing a chunk's slots until they were open
}

type tracedChunk struct {
	source, move string
	end          int
	closed       time.Time // zero once the slots are open
}

func (t *chunkTracer) stats() chunkStats {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.chunkStats
}

// replicaTracer passes the entries of one replica to a chunkTracer.
type replicaTracer struct {
	*chunkTracer
	group string
}

func (replicaTracer) Submitted(groupapi.Request) func(error) { return func(error) {} }

func (replicaTracer) Recovered(fsm.Snapshot) {}

func (t replicaTracer) Applying(_ fsm.Position, e *oplog.Entry, state raft.RaftState, _ uint64) func() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range e.Requests {
		for _, c := range r.Calls {
			if state == raft.Leader {
				t.note(c.Args)
			}
		}
	}
	return func() {}
}

func (t replicaTracer) note(args [][]byte) {
	slot := func(i int) int { n, _ := strconv.Atoi(string(args[i])); return n }
	switch string(args[0]) {
	case "move.close":
		t.chunks = slices.DeleteFunc(t.chunks, func(c tracedChunk) bool { return c.move != string(args[1]) })
		if slot(2) < fsm.AllSlots { // groups without outgoing keys close all slots at once
			t.chunks, t.total = append(t.chunks, tracedChunk{t.group, string(args[1]), slot(2), time.Now()}), t.total+1
		}
	case "move.open":
		for i, c := range t.chunks {
			if c.source == string(args[2]) && c.end <= slot(3) && !c.closed.IsZero() {
				t.longest, t.chunks[i].closed = max(t.longest, time.Since(c.closed)), time.Time{}
			}
		}
	case "move.clear":
		t.chunks = slices.DeleteFunc(t.chunks, func(c tracedChunk) bool { return c.source == t.group && c.end <= slot(2) })
	case "move.settle":
		t.chunks = nil
	}
	t.inFlight = len(t.chunks)
	t.most = max(t.most, t.inFlight)
}
