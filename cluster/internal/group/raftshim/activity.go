package raftshim

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/tasks"
)

// Activity is a sample of what the library's two loops are doing: the Raft loop, which handles messages and elections,
// and the apply loop, which calls the state machine. Package watchdog compares successive samples.
type Activity struct {
	RaftSteps  uint64 // grows when the Raft loop takes a probe, or receives a part of a snapshot
	ApplySteps uint64 // grows when the apply loop finishes a call, or restores a part of a snapshot
	Applying   bool   // the apply loop is in a call

	// Executing is the index of the entry that the state machine is computing, or 0. AppendedAt is when that entry was
	// created, by its leader's wall clock.
	Executing  uint64
	AppendedAt time.Time

	// AwaitsIO reports that a disk operation or a read of a snapshot from the network is in progress. Each has a time
	// limit of its own.
	AwaitsIO bool
	// SnapshotTime is how long a pass over the snapshot that is being installed may take, or 0 if there is none. Some
	// passes, such as the library's checksum, show no steps.
	SnapshotTime time.Duration
}

// activity holds the parts of an [Activity] that the loops update.
type activity struct {
	raftSteps, applySteps atomic.Uint64
	applying, receiving   atomic.Bool
	executing             atomic.Pointer[raft.Log]
	snapshotBytes         atomic.Int64
	probes                chan struct{}
}

// Activity returns a sample, and sends the Raft loop a probe, whose effect shows in a later one. It does not block.
func (r *Raft) Activity() Activity {
	a := &r.activity
	sample := Activity{
		RaftSteps:    a.raftSteps.Load(),
		ApplySteps:   a.applySteps.Load(),
		Applying:     a.applying.Load(),
		AwaitsIO:     a.receiving.Load() || r.store.busy(),
		SnapshotTime: diskTime(a.snapshotBytes.Load()),
	}
	if l := a.executing.Load(); l != nil {
		sample.Executing, sample.AppendedAt = l.Index, l.AppendedAt
	}
	tasks.Wake(a.probes)
	return sample
}

// NoteExecuting records that the state machine begins to compute an entry, or with nil that it has finished.
func (r *Raft) NoteExecuting(l *raft.Log) { r.activity.executing.Store(l) }

// probe passes probes through the Raft loop, until stop is closed and the library has shut down.
func (r *Raft) probe(stop <-chan struct{}) {
	for {
		select {
		case <-r.activity.probes:
		case <-stop:
			return
		}
		// The library has no ping. But its loop takes this request from an unbuffered channel in every state, and rejects
		// a configuration without voters before it writes, sends or logs anything.
		r.BootstrapCluster(raft.Configuration{})
		r.activity.raftSteps.Add(1)
	}
}

// errWithdrawn fails a message that would make or keep a withdrawn replica the leader.
var errWithdrawn = errors.New("the replica is stuck, so it does not lead")

// Withdraw makes the replica give up its leadership and stay out of elections, or with false ends that. It needs neither
// loop: it drops the heartbeats and vote requests, which the library sends from other goroutines. To Raft, those are
// lost messages. The replica still votes and stores entries, if it can.
func (r *Raft) Withdraw(on bool) { r.trans.network.withdrawn.Store(on) }

// observedFSM records the calls of the apply loop.
type observedFSM struct {
	fsm      raft.ConfigurationStore
	activity *activity
}

var _ raft.ConfigurationStore = observedFSM{}

func (o observedFSM) begin() { o.activity.applying.Store(true) }

func (o observedFSM) end() {
	o.activity.applySteps.Add(1)
	o.activity.applying.Store(false)
}

func (o observedFSM) Apply(l *raft.Log) any {
	o.begin()
	defer o.end()
	return o.fsm.Apply(l)
}

func (o observedFSM) StoreConfiguration(index uint64, c raft.Configuration) {
	o.begin()
	defer o.end()
	o.fsm.StoreConfiguration(index, c)
}

func (o observedFSM) Snapshot() (raft.FSMSnapshot, error) {
	o.begin()
	defer o.end()
	return o.fsm.Snapshot()
}

func (o observedFSM) Restore(r io.ReadCloser) error {
	o.begin()
	defer o.end()
	return o.fsm.Restore(restoredData{ReadCloser: r, activity: o.activity})
}

// restoredData is a snapshot that the apply loop reads from the disk.
type restoredData struct {
	io.ReadCloser
	activity *activity
}

func (d restoredData) Read(b []byte) (int, error) {
	defer d.activity.applySteps.Add(1)
	return d.ReadCloser.Read(b)
}

// receivedData is a snapshot that the Raft loop reads from the network.
type receivedData struct {
	io.Reader
	activity *activity
}

func (d receivedData) Read(b []byte) (int, error) {
	d.activity.receiving.Store(true)
	defer d.activity.receiving.Store(false)
	defer d.activity.raftSteps.Add(1)
	return d.Reader.Read(b)
}
