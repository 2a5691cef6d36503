package group

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/storage"
)

// TestFollowerFarBehindCatchesUp: the link has 1 MiB a second. A message with all entries that the
// follower lacks would miss its deadline, and so would one with only the largest value.
func TestFollowerFarBehindCatchesUp(t *testing.T) {
	bubble(t, func(r *rig) {
		r.openAll()
		n := r.leader()
		n.must("SET", "before", "1")
		r.level()
		away := r.follower().name
		r.crash(away)
		for range 16 {
			n.must("SET", "k", strings.Repeat("v", 1<<20))
		}
		n.must("SET", "k", strings.Repeat("v", 16<<20))
		r.net.Delay(n.name, away, time.Second/4) // a connection transfers 256 KiB in this time
		back := r.open(away)
		r.level()
		if back.stats.restored.Load() > 0 {
			t.Error("the follower was sent a snapshot")
		}
		if r.leader() != n {
			t.Error("the leader has changed")
		}
	}, "n1", "n2", "n3")
}

// TestMessagesAreFilledWithWhatFits reads a log as raft does for a follower that lacks all entries.
func TestMessagesAreFilledWithWhatFits(t *testing.T) {
	const entries, size = maxAppendEntries, 200 << 10
	d, data := newDisk(), make([]byte, size)
	for i := range entries {
		must(t, d.InmemStore.StoreLog(&raft.Log{Index: uint64(i + 1), Term: 7, Data: data}))
	}
	read := 0
	d.onRead(func(index uint64, l *raft.Log) error {
		err := d.InmemStore.GetLog(index, l)
		read += len(l.Data)
		return err
	})
	trans := transport{log: &retained{outlines: newOutlines(d)}}
	for next := uint64(1); next <= entries; {
		req := &raft.AppendEntriesRequest{}
		for i := next; i <= entries; i++ {
			l := new(raft.Log)
			must(t, trans.log.GetLog(i, l))
			req.Entries = append(req.Entries, l)
		}
		must(t, trans.fill(req))
		bytes := 0
		for _, l := range req.Entries {
			if l.Index != next || l.Term != 7 || len(l.Data) != size {
				t.Fatalf("entry %d is sent as entry %d of term %d with %d bytes", next, l.Index, l.Term, len(l.Data))
			}
			next++
			bytes += size
		}
		if bytes >= maxMessageBytes+size || bytes < maxMessageBytes && next <= entries {
			t.Errorf("a message has %d bytes", bytes)
		}
	}
	if read > 2*entries*size {
		t.Errorf("%d MiB were read to send %d", read>>20, entries*size>>20)
	}
}

// TestLargeWritesHaveMoreTime: a disk that needs long for a large write does not count as hung.
func TestLargeWritesHaveMoreTime(t *testing.T) {
	for _, tc := range []struct {
		bytes int
		takes time.Duration
		fatal bool
	}{{100, 9 * time.Second, false}, {100, 11 * time.Second, true}, {16 << 20, 13 * time.Second, false}, {16 << 20, 15 * time.Second, true}} {
		synctest.Test(t, func(t *testing.T) {
			d, fatal := newDisk(), atomic.Bool{}
			w := watch(d.storage(), 10*time.Second, storage.UnlimitedSpace, func(error) { fatal.Store(true) })
			d.brake(tc.takes)
			must(t, w.StoreLog(&raft.Log{Index: 1, Data: make([]byte, tc.bytes)}))
			if fatal.Load() != tc.fatal {
				t.Errorf("%d bytes in %v: the node ends itself: %v", tc.bytes, tc.takes, fatal.Load())
			}
		})
	}
}
