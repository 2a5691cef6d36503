package raftshim

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
	"phonond/cluster/storage"
)

// transport is raft's network transport with these changes:
//   - Heartbeats go through raft's main loop. The library's fast path handles them concurrently, so it can
//     change the term in the middle of the loop's work, and a deposed leader could write an entry with the
//     new term (hashicorp/raft#695).
//   - Incoming RPCs pass through an [inbox].
//   - No snapshot is sent to a voter whose disk is full. It would be resent every few seconds.
//   - A follower's failure to store entries is not mistaken for a log mismatch.
//   - The commit index sent to followers covers only entries that are on the leader's disk.
//   - A voter does not campaign while its lease grant is in force: see [leaseGrants].
//   - A voter learns of its demotion or removal only after the change is committed.
//   - New entries do not wait for the response to an empty AppendEntries.
//   - Message size is limited, so that a message arrives in time and fits into the follower's memory.
//
// It embeds the concrete type because raft detects pre-vote support with a type assertion.
type transport struct {
	*raft.NetworkTransport
	inbox  *inbox
	store  *asyncLog
	log    *retentionLog // the log store that raft uses
	space  func(node string) storage.Space
	grants *leaseGrants
	// stopped is closed when the group stops.
	stopped <-chan struct{}
}

// Raft puts up to maxAppendEntries entries into a request. The transport cuts the request after the entry that
// reaches MaxMessageBytes, so it may exceed that size. The rest follows in the next request.
const (
	maxAppendEntries = 512
	MaxMessageBytes  = 4 << 20
)

// pooledConnections is the number of idle connections kept per peer: one each for heartbeats, entries and
// commit index updates.
const pooledConnections = 3

// resendDelay is the pause before entries are resent to a follower that could not store them.
const resendDelay = time.Second

// AppendEntries sends entries to a follower.
//
// To raft, the response of a follower with a full disk looks like a log mismatch: it would back up through its
// log and finally send a needless snapshot. Returning an error would make raft back off for up to 10 s, too
// long once space is freed. So after a pause, AppendEntries clears args.Entries and reports success, which
// makes raft resend the same entries.
func (t transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	args.LeaderCommitIndex = min(args.LeaderCommitIndex, t.store.commitLimit())
	if len(args.Entries) == 0 && args.PrevLogEntry > 0 {
		return t.sendCommitIndex(id, to, args, resp)
	}
	if err := t.expandEntries(args); err != nil {
		return err
	}
	t.withholdDemotion(id, args)
	if err := t.store.failure(); err != nil {
		// args may contain the no-op placeholders that GetLog returns after a failure.
		return fmt.Errorf("not replicating after a disk failure: %w", err)
	}
	if err := t.NetworkTransport.AppendEntries(id, to, args, resp); err != nil {
		return err
	}
	if t.noteResponse(id, args, resp); resp.Success {
		return nil
	}
	if differs, newer := resp.NoRetryBackoff, resp.Term > args.Term; differs || newer {
		return nil
	}
	pause := time.NewTimer(resendDelay)
	defer pause.Stop()
	select {
	case <-pause.C:
		args.Entries, resp.Success = nil, true
		return nil
	case <-t.stopped: // raft outlives the stop signal; an error makes it back off instead of spinning
		return fmt.Errorf("node %s could not store %d entries after entry %d, and this group is stopping", placement.ReplicaNode(string(id)), len(args.Entries), args.PrevLogEntry)
	}
}

// noteResponse records contact with a follower and, on success, its match index.
func (t transport) noteResponse(id raft.ServerID, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	t.log.noteContact(id)
	if last := lastIndexOf(args); resp.Success && last > 0 {
		t.log.noteMatch(id, last)
	}
}

// sendCommitIndex sends an empty AppendEntries that only carries the commit index. Raft would hold back new
// entries for a round trip until the response arrives, so sendCommitIndex reports success as soon as there are
// any. Nothing is lost: the next response also reveals a log mismatch or a higher term.
func (t transport) sendCommitIndex(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.store.failure(); err != nil {
		return fmt.Errorf("not replicating after a disk failure: %w", err)
	}
	more := t.log.appendedAfter(args.PrevLogEntry)
	message, response, done := *args, new(raft.AppendEntriesResponse), make(chan error, 1)
	go func() { done <- t.NetworkTransport.AppendEntries(id, to, &message, response) }()
	select {
	case err := <-done:
		if *resp = *response; err == nil {
			t.noteResponse(id, args, resp)
		}
		return err
	case <-more:
		*resp = raft.AppendEntriesResponse{RPCHeader: args.RPCHeader, Term: args.Term, LastLog: args.PrevLogEntry, Success: true}
		return nil
	}
}

// expandEntries replaces the stubs in a request with full entries, and cuts the request at [MaxMessageBytes].
// Raft sends the remaining entries in the next request.
func (t transport) expandEntries(args *raft.AppendEntriesRequest) error {
	bytes := 0
	for i, l := range args.Entries {
		if bytes >= MaxMessageBytes {
			args.Entries = args.Entries[:i]
			break
		}
		full, err := t.log.expand(l)
		if err != nil {
			return err
		}
		args.Entries[i] = full
		bytes += len(full.Data)
	}
	return nil
}

// withholdDelay is how long the leader waits before it retries a withheld entry.
const withholdDelay = 10 * time.Millisecond

// withholdDemotion cuts a request before an uncommitted configuration in which the recipient is not a voter.
// Otherwise the recipient could be the only holder of that entry when the leader fails. It would neither
// campaign nor vote for the others, whose logs are shorter, and the group could not elect a leader until the
// old one returns.
func (t transport) withholdDemotion(id raft.ServerID, args *raft.AppendEntriesRequest) {
	i := slices.IndexFunc(args.Entries, func(l *raft.Log) bool {
		return l.Index > args.LeaderCommitIndex && l.Type == raft.LogConfiguration && !isVoter(raft.DecodeConfiguration(l.Data), id)
	})
	if i < 0 {
		return
	}
	if args.Entries = args.Entries[:i]; i == 0 {
		pause := time.NewTimer(withholdDelay)
		defer pause.Stop()
		select {
		case <-pause.C:
		case <-t.stopped:
		}
	}
}

func isVoter(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// InstallSnapshot sends a snapshot to a follower that needs one.
func (t transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if t.space(string(id)).Level == storage.SpaceFull {
		return fmt.Errorf("send snapshot to node %s: %w", placement.ReplicaNode(string(id)), ErrDiskFull)
	}
	t.log.noteSnapshotStart(id, args.LastLogIndex)
	err := t.NetworkTransport.InstallSnapshot(id, to, args, resp, data)
	if err == nil && resp.Success {
		t.log.noteMatch(id, args.LastLogIndex)
	} else {
		t.log.noteSnapshotFailure(id, args.LastLogIndex)
	}
	return err
}

// Consumer returns the channel from which raft gets the messages of other replicas.
func (t transport) Consumer() <-chan raft.RPC { return t.inbox.out }

func (transport) SetHeartbeatHandler(func(raft.RPC)) {}

var (
	_ raft.WithPreVote = transport{}
	_ raft.WithClose   = transport{}
)

// idAsAddress makes raft use a replica's ID as its address. The stream layer resolves the ID to a network
// address when it dials.
type idAsAddress struct{}

func (idAsAddress) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raft.ServerAddress(id), nil
}
