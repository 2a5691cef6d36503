package raftshim

import (
	"errors"
	"io"
	"slices"

	"github.com/hashicorp/raft"
)

// inbox passes the messages of other replicas on to raft, one after the other.
//
// inbox removes from each message the entries that this replica has already applied. Applied
// entries are committed, so the leader has the same entries, and nothing is lost. If raft got these
// entries, it would compare them with its log. But the log may lack them, because a snapshot covers
// them. Then raft would refuse the message, and the leader would send older entries each time. In
// the end raft would install a snapshot that is older than the state that clients have already
// read.
//
// While a promise forbids this replica to vote, inbox refuses the candidates itself: see [leaseGrants].
//
// inbox also lets raft vote for candidates that have become voters a moment ago: see admit.
//
// After a snapshot was installed, inbox removes the part of the log that contradicts the snapshot
// (hashicorp/raft#697).
type inbox struct {
	in            <-chan raft.RPC
	out           chan raft.RPC
	store         *guardedStore
	logs          raft.LogStore // the log as raft sees it
	raft          *raft.Raft
	header        raft.RPCHeader // the header of answers
	grants        *leaseGrants
	waiting       []raft.RPC // messages that arrived while raft was writing to the disk, in order
	response      chan raft.RPCResponse
	campaigns     chan struct{}     // has a token when this replica has to ask for votes
	notices       chan commitNotice // the latest of the leader, which names a committed entry
	pendingNotice *commitNotice     // nil once raft knows it
	stop          chan struct{}
	stopped       chan struct{}
}

// commitNotice identifies an entry that the leader of its term has reported as committed.
type commitNotice struct{ term, index uint64 }

// newInbox returns an inbox that passes no messages on until run is called.
func newInbox(in <-chan raft.RPC, store *guardedStore, logs raft.LogStore, promise *leaseGrants) *inbox {
	return &inbox{
		in: in, out: make(chan raft.RPC), store: store, logs: logs, grants: promise,
		response: make(chan raft.RPCResponse, 1), campaigns: make(chan struct{}, 1), notices: make(chan commitNotice, 1), stop: make(chan struct{}), stopped: make(chan struct{}),
	}
}

// run passes messages on until close is called.
func (b *inbox) run(r *raft.Raft, header raft.RPCHeader) {
	defer close(b.stopped)
	b.raft, b.header = r, header
	for {
		if b.pendingNotice != nil {
			b.deliverNotice()
		}
		if len(b.waiting) > 0 {
			next := b.waiting[0]
			b.waiting = b.waiting[1:]
			b.handle(next)
			continue
		}
		select {
		case rpc := <-b.in:
			b.handle(rpc)
		case a := <-b.notices:
			b.pendingNotice = &a
		case <-b.campaigns:
			b.deliver(&raft.TimeoutNowRequest{RPCHeader: b.header}, nil)
		case <-b.stop:
			return
		}
	}
}

// notifyCommitted makes raft learn soon that an entry is committed. Raft itself tells its followers with the next entries, or up to 100 ms later.
func (b *inbox) notifyCommitted(n commitNotice) {
	select {
	case <-b.notices: // an older one
	default:
	}
	select {
	case b.notices <- n:
	default:
	}
}

// deliverNotice passes the latest news to raft as a message of the leader without entries, as soon as the log here has come as far.
func (b *inbox) deliverNotice() {
	n := b.pendingNotice
	if n.index > b.raft.LastIndex() {
		return
	}
	b.pendingNotice = nil
	_, leader := b.raft.LeaderWithID()
	if n.index <= b.raft.AppliedIndex() || n.term != b.raft.CurrentTerm() || b.raft.State() != raft.Follower || leader == "" {
		return
	}
	header := b.header
	header.ID, header.Addr = []byte(leader), []byte(leader)
	b.deliver(&raft.AppendEntriesRequest{RPCHeader: header, Term: n.term, PrevLogEntry: n.index, PrevLogTerm: n.term, LeaderCommitIndex: n.index}, nil)
}

// campaign makes raft ask for votes now, as if the leader had handed over the leadership.
func (b *inbox) campaign() {
	select {
	case b.campaigns <- struct{}{}:
	default:
	}
}

// close ends run. Raft must already have ended.
func (b *inbox) close() {
	close(b.stop)
	<-b.stopped
}

func (b *inbox) handle(rpc raft.RPC) {
	if err := b.store.failure(); err != nil { // this replica stores nothing any more: it must not keep a leader in place
		rpc.Respond(nil, err)
		return
	}
	snapshot, _ := rpc.Command.(*raft.InstallSnapshotRequest)
	if snapshot != nil && snapshot.LastLogIndex <= b.raft.AppliedIndex() {
		b.skipSnapshot(snapshot, rpc)
		return
	}
	var rejection any // the answer to a candidate that may get no vote yet
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		trimApplied(req, b.raft.AppliedIndex())
	case *raft.RequestVoteRequest:
		b.disguiseAsVoter(&req.RPCHeader)
		rejection = &raft.RequestVoteResponse{RPCHeader: b.header, Term: b.raft.CurrentTerm()}
	case *raft.RequestPreVoteRequest:
		b.disguiseAsVoter(&req.RPCHeader)
		rejection = &raft.RequestPreVoteResponse{RPCHeader: b.header, Term: b.raft.CurrentTerm()}
	}
	var response raft.RPCResponse
	pass := func() { response = b.deliver(rpc.Command, rpc.Reader) }
	if rejection == nil {
		pass()
	} else if !b.grants.tryVote(pass) {
		response.Response = rejection
	}
	if snapshot != nil {
		b.installed(snapshot)
	}
	rpc.Respond(response.Response, response.Error)
}

// disguiseAsVoter makes raft judge a candidate by its term and its log only. Raft would also refuse every
// candidate that is no voter in the configuration that this replica knows. But the entry that made
// the candidate a voter may not have arrived here yet. If the leader that wrote the entry is lost,
// the group would never have a leader again: this replica's log is older than the candidate's.
//
// Raft reads the candidate's ID only for this check, so admit replaces it by the ID of a voter.
func (b *inbox) disguiseAsVoter(candidate *raft.RPCHeader) {
	for _, s := range b.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			candidate.ID = []byte(s.ID)
			return
		}
	}
}

// writesToDisk reports whether raft writes to the disk before it answers a message.
func writesToDisk(message any) bool {
	entries, appends := message.(*raft.AppendEntriesRequest)
	_, installs := message.(*raft.InstallSnapshotRequest)
	return installs || appends && len(entries.Entries) > 0
}

// deliver gives a message to raft and returns the answer. While raft installs a snapshot or stores entries, pass answers heartbeats
// itself.
func (b *inbox) deliver(message any, data io.Reader) raft.RPCResponse {
	select {
	case b.out <- raft.RPC{Command: message, Reader: data, RespChan: b.response}:
	case <-b.stop:
		return raft.RPCResponse{Error: raft.ErrRaftShutdown}
	}
	var meanwhile <-chan raft.RPC
	if writesToDisk(message) {
		meanwhile = b.in
	}
	for {
		select {
		case response := <-b.response:
			return response
		case rpc := <-meanwhile:
			if !b.handleHeartbeat(rpc) {
				b.waiting = append(b.waiting, rpc)
			}
		}
	}
}

// handleHeartbeat answers a heartbeat while raft installs a snapshot or stores entries. That may take minutes for a snapshot, and a second for
// a large value on a busy machine, and a leader that gets no answers from a majority gives up the leadership. If the message has to
// wait for raft, beat returns false.
//
// beat answers only if raft already follows the sender in the sender's term. In this case raft
// would give the same answer and change nothing. Raft also has its own handler for heartbeats,
// which does not wait for raft's main loop. This handler is not used, because it changes raft's
// term and state at the wrong moment (hashicorp/raft#695).
func (b *inbox) handleHeartbeat(rpc raft.RPC) bool {
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || lastIndexOf(req) > 0 || req.LeaderCommitIndex > 0 {
		return false
	}
	_, leader := b.raft.LeaderWithID()
	if leader == "" || string(leader) != string(req.ID) || b.raft.State() != raft.Follower || b.raft.CurrentTerm() != req.Term {
		return false
	}
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: b.header, Term: req.Term, LastLog: b.raft.LastIndex(), Success: true}, nil)
	return true
}

// trimApplied removes the applied entries from a message. The parameter applied is the index of the
// last applied entry. trimApplied also limits the message's commit index to the index of the
// message's last entry. This replica's log may contain later entries, but the leader has not
// compared these with its own log.
func trimApplied(req *raft.AppendEntriesRequest, applied uint64) {
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, lastIndexOf(req))
	if req.PrevLogEntry > applied {
		return
	}
	req.PrevLogEntry, req.PrevLogTerm = 0, 0 // raft then compares no earlier entry
	first := slices.IndexFunc(req.Entries, func(l *raft.Log) bool { return l.Index > applied })
	if first < 0 {
		first = len(req.Entries)
	}
	req.Entries = req.Entries[first:]
}

// lastIndexOf returns the index of the last entry that a message covers. When a follower has accepted
// the message, its log is the same as the leader's up to this entry. For a heartbeat the index is
// 0, because a heartbeat does not concern the log.
func lastIndexOf(req *raft.AppendEntriesRequest) uint64 {
	if n := len(req.Entries); n > 0 {
		return req.Entries[n-1].Index
	}
	return req.PrevLogEntry
}

// skipSnapshot handles a snapshot that contains nothing new for this replica. It reports success to
// the sender without installing the snapshot. Instead of the snapshot, raft gets a heartbeat, from
// which it learns the leader and the term.
func (b *inbox) skipSnapshot(req *raft.InstallSnapshotRequest, rpc raft.RPC) {
	response := b.deliver(&raft.AppendEntriesRequest{RPCHeader: req.RPCHeader, Term: req.Term}, nil)
	if beat, ok := response.Response.(*raft.AppendEntriesResponse); ok {
		response.Response = &raft.InstallSnapshotResponse{RPCHeader: beat.RPCHeader, Term: beat.Term, Success: beat.Success}
	}
	// Read the snapshot's data on another goroutine, so that other messages do not wait for it. The
	// goroutine ends when the connection is closed, if not before.
	go func() {
		_, _ = io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(response.Response, response.Error)
	}()
}

// installed is called when raft has installed a snapshot, or has failed to install it.
func (b *inbox) installed(req *raft.InstallSnapshotRequest) {
	if b.raft.AppliedIndex() < req.LastLogIndex {
		return
	}
	if err := dropConflicting(b.logs, req.LastLogIndex, req.LastLogTerm); err != nil {
		b.store.failOp("trimming the log", err)
	}
}

// dropConflicting compares the log with a snapshot. The parameters index and term are those of
// the last entry that the snapshot covers. If the log has an entry with this index and this term,
// the log agrees with the snapshot, and nothing is removed. Otherwise dropConflicting removes all
// entries up to this index, for two reasons. Raft itself would keep these wrong entries, and send
// them to followers when it is leader. And if the log ended before this index, the next entry would
// leave a gap, which not every log store accepts.
//
// Wrong entries after this index stay. Raft remembers the index of the log's last entry, and has to
// find that entry when it compares logs. Raft deletes the wrong entries when a leader sends others
// for the same indexes. Until then this replica is not elected, because its log looks older than
// those of a majority.
func dropConflicting(logs raft.LogStore, index, term uint64) error {
	first, err1 := logs.FirstIndex()
	last, err2 := logs.LastIndex()
	if err := errors.Join(err1, err2); err != nil || last == 0 || first > index {
		return err
	}
	var l raft.Log
	if err := logs.GetLog(index, &l); err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		return err
	} else if err == nil && l.Term == term {
		return nil
	}
	return logs.DeleteRange(first, min(index, last))
}
