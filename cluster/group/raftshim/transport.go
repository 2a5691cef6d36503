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

// transport is raft's network transport with these differences:
//   - Heartbeats go through raft's main loop, like all other messages. Raft's own transport has a
//     short cut, which handles heartbeats beside the main loop. So a heartbeat could change raft's
//     term and state in the middle of the loop's work, and an old leader could write an entry with
//     the new term (hashicorp/raft#695).
//   - Messages from other replicas pass an [inbox] before they reach raft.
//   - A voter whose disk is full gets no snapshot. Otherwise raft would send the voter a snapshot
//     every few seconds, and the voter would have to throw each one away.
//   - A follower that could not store entries is not confused with a follower whose log differs
//     from the leader's.
//   - The leader tells its followers that an entry is committed only when the entry is on the
//     leader's own disk, too.
//   - A voter that has promised its leader not to vote asks for no votes: see [leaseGrants].
//   - A replica learns that it has no vote any more only when that is committed.
//   - The next entries do not wait for the answer to a message without entries.
//   - The size of a message is limited, so that it arrives in time and fits into the follower's
//     memory.
//
// The struct embeds a concrete type, not an interface, because raft finds out by a type assertion
// whether a transport supports pre-vote.
type transport struct {
	*raft.NetworkTransport
	inbox  *inbox
	store  *asyncLog
	log    *retentionLog // the log store that raft uses
	space  func(node string) storage.Space
	grants *leaseGrants
	// The channel stopped is closed when the group stops.
	stopped <-chan struct{}
}

// maxAppendEntries is how many entries raft puts into a message. The transport ends the message
// with the entry that reaches MaxMessageBytes, so a message may be longer than that. The other
// entries follow with the next message.
const (
	maxAppendEntries = 512
	MaxMessageBytes  = 4 << 20
)

// pooledConnections is how many connections to another replica are kept. As many are in use at once: for heartbeats, for
// entries, and for what is committed.
const pooledConnections = 3

// resendDelay is the time after which a follower that could not store entries gets them again.
const resendDelay = time.Second

// AppendEntries sends entries to a follower.
//
// A follower without room for the entries needs a special treatment. Its answer looks to raft like
// that of a follower whose log differs: raft would send older and older entries, and finally a
// snapshot that the follower does not need. If this method returned an error instead, raft would
// wait longer after each attempt, up to 10 s. That is too long when the follower has room again. So
// after a pause this method removes the entries from args and reports success. To raft it looks as
// if the message had contained no entries. So raft sends the same entries again.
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
		// The entries in args may be the empty ones that GetLog returns after a failure.
		return fmt.Errorf("no entries are sent after a failure of the disk: %w", err)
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
	case <-t.stopped: // raft still runs: an error makes it pause, so that it does not retry in a tight loop
		return fmt.Errorf("node %s could not store %d entries after entry %d, and this group is stopping", placement.ReplicaNode(string(id)), len(args.Entries), args.PrevLogEntry)
	}
}

// noteResponse notes that a follower has answered a message, and up to where its log is the same if it has accepted that.
func (t transport) noteResponse(id raft.ServerID, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	t.log.noteContact(id)
	if last := lastIndexOf(args); resp.Success && last > 0 {
		t.log.noteMatch(id, last)
	}
}

// sendCommitIndex sends a message without entries, which tells a follower how much is committed. Raft sends the next entries only after the
// answer, which takes a round trip. So as soon as there are any, sendCommitIndex waits no longer. The answer would change nothing: raft
// learns from the next one, too, if the follower has another log or a higher term.
func (t transport) sendCommitIndex(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.store.failure(); err != nil {
		return fmt.Errorf("nothing is sent after a failure of the disk: %w", err)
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

// expandEntries prepares the entries of a message. Raft has only the outlines of large commands, so fill
// reads their data. It removes the entries that are too much for one message. Raft sends the
// removed entries with the next message.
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

// withholdDelay is how long the leader waits before it looks again whether it may send a withheld entry.
const withholdDelay = 10 * time.Millisecond

// withholdDemotion removes the entry that takes a replica's vote from a message, and all that follow it, while the entry is not
// committed. Otherwise the replica may be the only one that has the entry when the leader fails. Then it would not ask for
// votes, and would refuse its own to the others, whose logs are shorter. Without the leader's disk, the group would never
// have a leader again.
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

// idAsAddress makes raft use a replica's id as the replica's address. When raft connects to a
// replica, package mux finds the real address of the node.
type idAsAddress struct{}

func (idAsAddress) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raft.ServerAddress(id), nil
}
