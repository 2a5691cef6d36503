package group

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/groupapi"
	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// raftFSM adapts a Group to raft's state machine interfaces.
type raftFSM Group

var (
	_ raft.FSM                = (*raftFSM)(nil)
	_ raft.ConfigurationStore = (*raftFSM)(nil)
)

// applied is the result of Apply, which raft returns to the entry's proposer.
type applied struct {
	outcomes []fsm.Outcome
	void     bool // the entry was proposed in another term or epoch, and not applied
}

// Apply applies a committed entry. Raft calls it sequentially.
func (m *raftFSM) Apply(l *raft.Log) any {
	g := (*Group)(m)
	g.raft.AwaitDurable(l.Index)
	done := g.apply(l)
	if done != groupapi.ErrStopped {
		g.serveReadyKeys()
		g.noteApplied(l.Index)
	}
	return done
}

// decode decodes a Raft command, and also returns its size in the log.
func (g *Group) decode(l *raft.Log) (e *oplog.Entry, size int, err error) {
	complete, err := g.raft.Expand(l)
	if err != nil {
		return nil, 0, err
	}
	e, err = decodeChecked(complete.Data)
	return e, len(complete.Data), err
}

func (g *Group) apply(l *raft.Log) any {
	e, size, err := g.decode(l)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.failed.Load() || g.raft.Err() != nil {
		return groupapi.ErrStopped
	}
	var done applied
	if err == nil {
		clock, began := g.machine.Clock(), time.Now()
		g.beginFeed(l.Term)
		done.void = e.Term != l.Term || e.Epoch != g.machine.Epoch()
		done.outcomes, err = g.applyTraced(l, e)
		observe(g.cfg.Timers.Apply, began)
		if g.machine.Clock() > clock || len(e.Requests) > 0 && !done.void {
			g.noteClock(l.Index)
		}
	}
	if err != nil {
		if g.fail() { // Config.Fatal may block, so call it outside the lock and off raft's goroutine
			go g.cfg.Fatal(fmt.Errorf("group %s: entry %d in %s: %w", g.cfg.Name, l.Index, g.cfg.Storage.Path, err))
		}
		return groupapi.ErrStopped
	}
	g.flushFeed()
	g.holder.follow(g.machine)
	g.reportEvents(l.Term)
	g.locks.follow(g.machine, g.ledTerm.Load() == l.Term)
	g.nextDeadline.Store(g.machine.NextDeadline())
	g.stats.bytes.Add(int64(size))
	g.stats.entries.Add(1)
	g.stats.requests.Add(int64(len(e.Requests)))
	return done
}

// reportEvents passes the keyspace events of the entry just applied to Config.Events. Only the replica that
// proposed the entry does so, and only if it has not been deposed. Otherwise clients could see old events after
// those of the new leader.
func (g *Group) reportEvents(term uint64) {
	events := g.machine.TakeEvents()
	if len(events) > 0 && g.cfg.Events != nil && g.ledTerm.Load() == term && g.raft.CurrentTerm() == term {
		g.cfg.Events(events)
	}
}

// StoreConfiguration is called for membership changes. The state machine does not store the
// members. But without this method, raft could not take a snapshot right after such a change.
func (m *raftFSM) StoreConfiguration(index uint64, _ raft.Configuration) {
	(*Group)(m).noteApplied(index)
}

// Snapshot copies the state between two entries. Raft then calls Persist, which writes the copy
// while further entries are applied.
func (m *raftFSM) Snapshot() (raft.FSMSnapshot, error) {
	g := (*Group)(m)
	start := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.failed.Load() {
		return nil, groupapi.ErrStopped
	}
	s := &snapshot{g: g, s: g.machine.Snapshot()}
	s.stall = time.Since(start)
	return s, nil
}

// Restore replaces the state with a snapshot: the newest local one at startup, or later one from the leader if
// this replica lags too far. It keeps the old state if the snapshot cannot be read completely.
func (m *raftFSM) Restore(r io.ReadCloser) error {
	defer r.Close()
	g := (*Group)(m)
	start := time.Now()
	restored, err := g.machine.CatchUp(untilStopped{Reader: r, group: g})
	if err != nil {
		return fmt.Errorf("snapshot in %s: %w", g.cfg.Storage.Path, err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.locks.counted = restored.LastLockEvent()
	g.machine, g.clockRef = restored, clockRef{arrived: time.Now(), index: restored.Index()}
	g.nextDeadline.Store(restored.NextDeadline())
	g.holder.follow(restored)
	if c := g.cfg.Machine.Changes; c != nil {
		c.Restart(restored)
	}
	if w := g.watch.Load(); w != nil {
		w.replaced()
	}
	g.stats.restored.Store(max(time.Since(start).Microseconds(), 1)) // at least 1, because 0 means that no snapshot was restored
	return nil
}

// snapshot is a snapshot that is being written.
type snapshot struct {
	g     *Group
	s     fsm.Snapshot
	stall time.Duration
}

// Persist writes the snapshot while entries are applied. If the group stops meanwhile, Persist
// returns an error.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	start := time.Now()
	n, err := s.s.WriteTo(untilStopped{Writer: sink, group: s.g})
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}
	st := &s.g.stats
	st.snapshotBytes.Store(n)
	st.snapshotStall.Store(s.stall.Microseconds())
	st.snapshotTook.Store(time.Since(start).Microseconds())
	st.snapshots.Add(1)
	s.g.log.Info("snapshot written", "index", s.s.Index(), "bytes", n, "stall", s.stall, "took", time.Since(start))
	return nil
}

// untilStopped wraps a snapshot's reader or writer. It fails once the group stops, so that shutdown does not
// wait for the rest of the snapshot.
type untilStopped struct {
	io.Writer
	io.Reader
	group *Group
}

func (u untilStopped) Write(b []byte) (int, error) {
	if u.group.stopped.Err() != nil {
		return 0, groupapi.ErrStopped
	}
	return u.Writer.Write(b)
}

func (u untilStopped) Read(b []byte) (int, error) {
	if u.group.stopped.Err() != nil {
		return 0, groupapi.ErrStopped
	}
	return u.Reader.Read(b)
}

// Release implements [raft.FSMSnapshot].
func (*snapshot) Release() {}

// errChecksum is returned for an entry with a wrong checksum.
var errChecksum = errors.New("checksum mismatch, the log is damaged: " + storage.DamageAdvice)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendChecksum appends a checksum to an entry. The log store does not verify the entries that it
// reads, and nothing else would notice a damaged entry before it is applied.
func appendChecksum(entry []byte) []byte {
	return binary.BigEndian.AppendUint32(entry, crc32.Checksum(entry, castagnoli))
}

// decodeChecked verifies the checksum of an entry and decodes it.
func decodeChecked(data []byte) (*oplog.Entry, error) {
	if len(data) < 4 {
		return nil, errChecksum
	}
	entry, sum := data[:len(data)-4], binary.BigEndian.Uint32(data[len(data)-4:])
	if crc32.Checksum(entry, castagnoli) != sum {
		return nil, errChecksum
	}
	return oplog.DecodeEntry(entry)
}
