package raftshim

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
)

// transport is raft's transport. It differs from the library's in these rules, which hold for single requests and
// in a [pipeline]:
//   - Nothing is sent under a term that has ended: see [transport.checkTerm].
//   - A replica that is stuck sends no heartbeats, entries or vote requests: see [Raft.Withdraw].
//   - Heartbeats go through raft's main loop. The library's fast path handles them concurrently, so it can
//     change the term in the middle of the loop's work, and a deposed leader could write an entry with the
//     new term (hashicorp/raft#695).
//   - Incoming RPCs pass through an [inbox].
//   - No snapshot is sent to a voter whose disk is full. It would be resent every few seconds.
//   - A follower's failure to store entries is not mistaken for a log mismatch.
//   - The commit index sent to followers covers only entries that are on the leader's disk.
//   - A voter does not campaign while its lease grant is in force: see [leaseGrants].
//   - A voter learns of its demotion or removal only after the change is committed.
//   - Message size is limited, so that a message arrives in time and fits into the follower's memory.
//   - An idle follower gets few messages: see [pipeline.redundant] and [transport.spaceHeartbeat].
//   - A follower that the quorum does not need gets its entries in batches: see [spare].
type transport struct {
	network *network
	inbox   *inbox
	store   *asyncLog
	log     *retentionLog // the log store that raft uses
	space   func(node string) status.Space
	members func() raft.Configuration // returns the latest configuration in this replica's log
	grants  *leaseGrants
	idle    *idleFollowers
	spare   *spare
	limits  PipelineLimits
	// failingWrites is the set of followers that could not store the last entries sent to them.
	failingWrites *sync.Map
	// stopped is closed when the group stops.
	stopped <-chan struct{}
}

var (
	_ raft.Transport   = transport{}
	_ raft.WithPreVote = transport{}
	_ raft.WithClose   = transport{}
)

// Raft puts up to maxAppendEntries entries into a request. The transport cuts the request after the entry that
// reaches MaxMessageBytes, so it may exceed that size. The rest follows in the next request.
const (
	maxAppendEntries = 512
	MaxMessageBytes  = 4 << 20
)

// resendDelay is the pause before entries are resent to a follower that could not store them.
const resendDelay = time.Second

// AppendEntries sends entries to a follower.
//
// To raft, the response of a follower with a full disk looks like a log mismatch: it would back up through its
// log and finally send a needless snapshot. Returning an error would make raft back off for up to 10 s, too
// long once space is freed. So after a pause, AppendEntries clears args.Entries and reports success, which
// makes raft resend the same entries. That is safe because raft takes the match index from args.Entries, so it counts
// nothing as stored, and the follower has responded in the leader's term.
func (t transport) AppendEntries(
	id raft.ServerID,
	_ raft.ServerAddress,
	args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if isHeartbeat(args) {
		t.spaceHeartbeat(id)
	}
	sent := time.Now()
	bytes, err := t.prepare(id, args)
	if err == nil {
		err = t.network.call(id, rpcAppendEntries, args, resp, bytes)
	}
	t.idle.note(id, sent, err == nil && resp.Success)
	if err != nil {
		return err
	}

	t.noteResponse(id, args, resp)
	if resp.Success {
		if len(args.Entries) > 0 {
			t.failingWrites.Delete(id)
		}
		return nil
	}
	// A rejection does not state its reason. The follower sets NoRetryBackoff for a log mismatch, and a higher term
	// means that this leader is deposed. Raft handles both. Anything else is taken as a failure to store the entries.
	logDiffers := resp.NoRetryBackoff
	deposed := resp.Term > args.Term
	if logDiffers || deposed {
		return nil
	}

	t.failingWrites.Store(id, true)
	if !t.pause(resendDelay) { // raft outlives the stop signal; an error makes it back off instead of spinning
		return fmt.Errorf("node %s could not store %d entries after entry %d, and this group is stopping",
			placement.ReplicaNode(string(id)), len(args.Entries), args.PrevLogEntry)
	}
	args.Entries = nil
	resp.Success = true
	return nil
}

// pause sleeps for d. It returns false if the group stops.
func (t transport) pause(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-t.stopped:
		return false
	}
}

// noteResponse records contact with a follower and, on success, its match index.
func (t transport) noteResponse(id raft.ServerID, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	t.log.noteContact(id)
	if last := lastIndexOf(args); resp.Success && last > 0 {
		t.log.noteMatch(id, args.Term, last)
	}
}

// prepare applies the rules for outgoing entries to a request, and returns the size of the entries that remain.
// Every AppendEntries of raft passes through it. The rules only lower the commit index and drop entries from the
// end, so the result is a request that the leader could have sent earlier.
func (t transport) prepare(id raft.ServerID, args *raft.AppendEntriesRequest) (bytes int, err error) {
	if t.network.withdrawn.Load() {
		return 0, errWithdrawn
	}
	args.LeaderCommitIndex = min(args.LeaderCommitIndex, t.store.commitLimit())
	t.withholdDemotion(id, args)
	if bytes, err = t.expandEntries(args); err != nil {
		return 0, err
	}
	if t.network.open.Err() != nil { // the connections close in the background, and [Raft.Fence] may have returned
		return 0, raft.ErrTransportShutdown
	}
	if err := t.store.disk.failure(); err != nil {
		// args may contain the no-op placeholders that GetLog returns after a failure.
		return 0, fmt.Errorf("not replicating after a disk failure: %w", err)
	}
	return bytes, t.checkTerm(args.Term)
}

// errTermEnded fails a message that raft has built for a term that has ended.
var errTermEnded = errors.New("not sending a message of an earlier term")

// SkipTermCheck makes senders send under any term. Only tests set it, while no replica runs, to show that receivers
// protect themselves.
var SkipTermCheck bool

// checkTerm returns an error unless term is this replica's current term. It must be called after the message's
// entries have been read.
//
// Raft's replication goroutines outlive the leadership, and keep reading a log that the next leader overwrites.
// They would send that leader's entries under the old term. Raft changes the term before it accepts another leader's
// entries, so if the term is unchanged, the message is from the log that this replica had as leader.
func (t transport) checkTerm(term uint64) error {
	if term != t.store.term.Load() && !SkipTermCheck {
		return errTermEnded
	}
	return nil
}

// expandEntries replaces the stubs in a request with full entries, cuts the request at [MaxMessageBytes], and
// returns its size. It leaves the original slice as it is, so that the data is freed with the message.
func (t transport) expandEntries(args *raft.AppendEntriesRequest) (bytes int, err error) {
	var expanded []*raft.Log
	for _, l := range args.Entries {
		if bytes >= MaxMessageBytes {
			break
		}
		if l, err = t.log.expand(l); err != nil {
			return 0, err
		}
		expanded = append(expanded, l)
		bytes += len(l.Data)
	}
	args.Entries = expanded
	return bytes, nil
}

// withholdDelay is how long the leader waits before it retries a withheld entry.
const withholdDelay = 10 * time.Millisecond

// withholdDemotion cuts a request before an uncommitted configuration in which the recipient is not a voter.
// Otherwise the recipient could be the only holder of that entry when the leader fails. It would neither
// campaign nor vote for the others, whose logs are shorter, and the group could not elect a leader until the
// old one returns.
//
// Sending fewer entries is always safe, but it must not keep the group from committing. A new leader may not know
// the commit index, so a configuration of an earlier term is withheld only from a replica that is still no voter.
// A voter was promoted since, which proves that configuration committed, and the quorum may need it. For the
// leader's own term the commit index suffices; raft replicates an entry before it adopts its configuration.
func (t transport) withholdDemotion(id raft.ServerID, args *raft.AppendEntriesRequest) {
	i := slices.IndexFunc(args.Entries, func(l *raft.Log) bool {
		if l.Index <= args.LeaderCommitIndex || l.Type != raft.LogConfiguration {
			return false
		}
		demotes := !isVoter(raft.DecodeConfiguration(l.Data), id)
		return demotes && (l.Term == args.Term || !isVoter(t.members(), id))
	})
	if i < 0 {
		return
	}
	args.Entries = args.Entries[:i]
	if i == 0 {
		t.pause(withholdDelay)
	}
}

func isVoter(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// InstallSnapshot sends a snapshot to a follower that needs one. To raft, not sending it is a lost message.
func (t transport) InstallSnapshot(
	id raft.ServerID,
	_ raft.ServerAddress,
	args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	if t.space(string(id)).Level == status.SpaceFull {
		return fmt.Errorf("send snapshot to node %s: %w", placement.ReplicaNode(string(id)), ErrDiskFull)
	}
	if err := t.checkTerm(args.Term); err != nil {
		return err
	}

	t.log.noteSnapshotStart(id, args.LastLogIndex)
	err := t.network.sendSnapshot(id, args, data, resp)
	if err == nil && resp.Success {
		t.log.noteMatch(id, args.Term, args.LastLogIndex)
	} else {
		t.log.noteSnapshotFailure(id, args.LastLogIndex)
	}
	return err
}

// Consumer returns the channel from which raft gets the messages of other replicas.
func (t transport) Consumer() <-chan raft.RPC { return t.inbox.out }

// TimeoutNow asks another voter to start an election. It carries no term, because an election is safe at any time.
func (t transport) TimeoutNow(
	id raft.ServerID,
	_ raft.ServerAddress,
	args *raft.TimeoutNowRequest,
	resp *raft.TimeoutNowResponse,
) error {
	return t.network.call(id, rpcTimeoutNow, args, resp, 0)
}

func (transport) SetHeartbeatHandler(func(raft.RPC))                       {}
func (transport) EncodePeer(id raft.ServerID, _ raft.ServerAddress) []byte { return []byte(id) }
func (transport) DecodePeer(id []byte) raft.ServerAddress                  { return raft.ServerAddress(id) }
func (t transport) LocalAddr() raft.ServerAddress {
	return raft.ServerAddress(t.network.stream.Addr().String())
}
func (t transport) Close() error { return t.network.Close() }
