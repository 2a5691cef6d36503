package raftshim

import (
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/tasks"
)

// inbox delivers incoming RPCs to raft, one at a time. Pipelined entries that arrive during a disk write are
// delivered as one request. Otherwise they would queue up behind a disk that is slower than the leader's pace.
//
// It trims entries that this replica has already applied (see [trimApplied]), and rejects messages that no
// leader can have sent (see [checkTerms]).
//
// The inbox also rejects candidates while a lease grant is in force (see [leaseGrants]), lets raft vote for a
// newly promoted voter (see [inbox.disguiseAsVoter]), keeps a candidate from rejecting others for the sake of a
// leader that it will never forget (see [inbox.forgetLeaderIfCandidate]), and drops log entries that conflict with
// an installed snapshot (hashicorp/raft#697).
type inbox struct {
	in     <-chan raft.RPC
	out    chan raft.RPC
	store  *guardedStore
	logs   raft.LogStore // the log as raft sees it
	raft   *raft.Raft
	header raft.RPCHeader // this replica's header for RPC responses
	grants *leaseGrants

	activity  *activity
	withdrawn *atomic.Bool // see [Raft.Withdraw]

	restored      entryID    // the last entry of the snapshot that raft has last restored
	waiting       []raft.RPC // RPCs that arrived while raft was writing to disk, in order
	response      chan raft.RPCResponse
	campaigns     chan struct{} // signalled when this replica should start an election
	notices       chan entryID  // holds the leader's newest notice that an entry is committed
	pendingNotice *entryID      // the leader's latest commit index, if raft has yet to receive it; else nil
	stop          chan struct{}
	stopped       chan struct{}
	closing       sync.Once
}

// entryID identifies an entry. By Log Matching, it also identifies the whole log up to that entry.
type entryID struct{ term, index uint64 }

// newInbox returns an inbox that delivers nothing until run is called.
func newInbox(in <-chan raft.RPC, store *guardedStore, logs raft.LogStore, grants *leaseGrants) *inbox {
	return &inbox{
		in:        in,
		out:       make(chan raft.RPC),
		store:     store,
		logs:      logs,
		grants:    grants,
		response:  make(chan raft.RPCResponse, 1),
		campaigns: make(chan struct{}, 1),
		notices:   make(chan entryID, 1),
		stop:      make(chan struct{}),
		stopped:   make(chan struct{}),
	}
}

// run delivers RPCs until close is called.
func (b *inbox) run(r *raft.Raft, header raft.RPCHeader) {
	defer close(b.stopped)
	b.raft = r
	b.header = header
	for {
		if b.pendingNotice != nil {
			b.deliverNotice()
		}
		if len(b.waiting) > 0 {
			b.handleWaiting()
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

// handleWaiting handles the oldest waiting RPC, together with the following ones that continue its entries.
func (b *inbox) handleWaiting() {
	merged, n := mergeAppends(b.waiting)
	batch := slices.Clone(b.waiting[:n])
	b.waiting = slices.Delete(b.waiting, 0, n)
	if n == 1 {
		b.handle(batch[0])
		return
	}

	result := make(chan raft.RPCResponse, 1)
	b.handle(raft.RPC{Command: merged, RespChan: result})
	response := <-result
	for _, rpc := range batch {
		rpc.RespChan <- response
	}
}

// notifyCommitted queues a commit notice for raft, replacing any older one.
func (b *inbox) notifyCommitted(n entryID) {
	select {
	case <-b.notices: // discard the older notice
	default:
	}
	select {
	case b.notices <- n:
	default:
	}
}

// deliverNotice delivers the pending commit notice to raft as an empty AppendEntries from the leader, once the
// local log has reached its index.
//
// The leader of that term could have sent this message. Raft accepts it only if the local entry at the index has that
// term, and by Log Matching the local log is then the committed one up to there.
func (b *inbox) deliverNotice() {
	n := b.pendingNotice
	if n.index > b.raft.LastIndex() {
		return
	}
	b.pendingNotice = nil
	_, leader := b.raft.LeaderWithID()
	if n.index <= b.raft.AppliedIndex() || n.term != b.raft.CurrentTerm() {
		return
	}
	if b.raft.State() != raft.Follower || leader == "" {
		return
	}

	header := b.header
	header.ID = []byte(leader)
	header.Addr = []byte(leader)
	b.deliver(&raft.AppendEntriesRequest{
		RPCHeader:         header,
		Term:              n.term,
		PrevLogEntry:      n.index,
		PrevLogTerm:       n.term,
		LeaderCommitIndex: n.index,
	}, nil)
}

// campaign makes raft start an election immediately, as in a leadership transfer. An election is safe at any time.
func (b *inbox) campaign() {
	tasks.Wake(b.campaigns)
}

// close stops run, and waits for the response to a message that raft is handling. It is idempotent.
func (b *inbox) close() {
	b.closing.Do(func() { close(b.stop) })
	<-b.stopped
}

func (b *inbox) handle(rpc raft.RPC) {
	if err := b.store.failure(); err != nil {
		// Stop responding after a disk failure, or the leader would count this replica toward its quorum.
		rpc.Respond(nil, err)
		return
	}
	if err := b.admit(rpc.Command); err != nil {
		rpc.Respond(nil, err)
		return
	}

	var response raft.RPCResponse
	switch req := rpc.Command.(type) {
	case *raft.InstallSnapshotRequest:
		if req.LastLogIndex <= b.raft.AppliedIndex() {
			b.skipSnapshot(req, rpc)
			return
		}
		b.deliver(heartbeatFor(req), nil) // raft would stay a candidate if the snapshot comes in its current term
		b.activity.snapshotBytes.Store(req.Size)
		response = b.deliver(req, receivedData{Reader: rpc.Reader, activity: b.activity})
		b.activity.snapshotBytes.Store(0)
		b.installed(req)
	case *raft.RequestVoteRequest:
		b.disguiseAsVoter(&req.RPCHeader)
		response = b.vote(req, &raft.RequestVoteResponse{RPCHeader: b.header, Term: b.raft.CurrentTerm()}, func() {
			b.campaignInstead(req.Addr, req.Term, entryID{term: req.LastLogTerm, index: req.LastLogIndex})
		})
	case *raft.RequestPreVoteRequest:
		b.disguiseAsVoter(&req.RPCHeader)
		response = b.vote(req, &raft.RequestPreVoteResponse{RPCHeader: b.header, Term: b.raft.CurrentTerm()}, func() {
			b.campaignInstead(req.Addr, req.Term, entryID{term: req.LastLogTerm, index: req.LastLogIndex})
		})
	default:
		response = b.deliver(req, rpc.Reader)
	}
	rpc.Respond(response.Response, response.Error)
}

// vote lets raft answer a candidate, or returns rejection while this replica has promised not to vote. Denying a vote
// is always safe, and so is ignoring the candidate's term, as if its request had been lost. It calls answered if raft
// has answered.
func (b *inbox) vote(request, rejection any, answered func()) raft.RPCResponse {
	b.forgetLeaderIfCandidate()
	var response raft.RPCResponse
	pass := func() { response = b.deliver(request, nil) }
	if !b.grants.tryVote(pass) {
		return raft.RPCResponse{Response: rejection}
	}
	answered()
	return response
}

// forgetLeaderIfCandidate must precede a request for a vote or pre-vote. Raft rejects those while it knows a leader,
// and only a follower forgets its leader after a timeout. But raft can learn of a leader and remain a candidate: from
// a snapshot in its current term, and from any message of that term during a leadership transfer or an early campaign.
// If that leader is then lost, a candidate with a short log would block all elections.
//
// To a candidate, TimeoutNow does not start an election, but clears the leader. If raft has just changed its state,
// the message does start one, which is safe at any time.
func (b *inbox) forgetLeaderIfCandidate() {
	if leader, _ := b.raft.LeaderWithID(); leader != "" && b.raft.State() == raft.Candidate {
		b.deliver(&raft.TimeoutNowRequest{RPCHeader: b.header}, nil)
	}
}

// heartbeatFor returns a heartbeat from the sender of a snapshot.
func heartbeatFor(req *raft.InstallSnapshotRequest) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: req.RPCHeader, Term: req.Term}
}

// disguiseAsVoter makes raft evaluate a candidate by its term and log alone. Raft would also reject a candidate
// that is not a voter in this replica's configuration, but the entry that promoted the candidate may not have
// arrived yet. If the leader that wrote that entry is lost, the group could never elect another: this replica's
// log is behind the candidate's.
//
// Raft uses the candidate's ID only for this check, so the ID is replaced with that of a known voter. It records the
// vote by the candidate's address, so there is still one vote per term. The algorithm has no such check (Ongaro's
// thesis, section 4.1): the candidate counts only the voters of its own configuration.
func (b *inbox) disguiseAsVoter(candidate *raft.RPCHeader) {
	for _, s := range b.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			candidate.ID = []byte(s.ID)
			return
		}
	}
}

// writesToDisk reports whether raft writes to disk before it responds to a message.
func writesToDisk(message any) bool {
	entries, appends := message.(*raft.AppendEntriesRequest)
	_, installs := message.(*raft.InstallSnapshotRequest)
	return installs || appends && len(entries.Entries) > 0
}

// deliver hands a message to raft and returns the response. While raft installs a snapshot or stores entries,
// deliver responds to heartbeats itself.
func (b *inbox) deliver(message any, data io.Reader) raft.RPCResponse {
	select {
	case b.out <- raft.RPC{Command: message, Reader: data, RespChan: b.response}:
	case <-b.stop:
		return raft.RPCResponse{Error: raft.ErrRaftShutdown}
	}

	// Other messages are answered quickly. For those, incoming stays nil, and no further RPC is read meanwhile.
	var incoming <-chan raft.RPC
	if writesToDisk(message) {
		incoming = b.in
	}
	for {
		select {
		case response := <-b.response:
			return response
		case rpc := <-incoming:
			if !b.handleHeartbeat(rpc) {
				b.waiting = append(b.waiting, rpc)
			}
		}
	}
}

// handleHeartbeat responds to a heartbeat while raft installs a snapshot or stores entries. The former can take
// minutes and the latter a second, and a leader steps down without responses from a quorum. It returns false if
// the RPC must wait for raft.
//
// It responds only if raft already follows the sender in the sender's term, in which case raft would send the
// same response and change nothing. Raft's own heartbeat fast path is not used, because it changes the term and
// state concurrently with the main loop (hashicorp/raft#695). The response overtakes waiting RPCs, which the
// network may do as well, and acknowledges no entry.
func (b *inbox) handleHeartbeat(rpc raft.RPC) bool {
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || !isHeartbeat(req) {
		return false
	}
	_, leader := b.raft.LeaderWithID()
	fromLeader := leader != "" && string(leader) == string(req.ID)
	if !fromLeader || b.raft.State() != raft.Follower || b.raft.CurrentTerm() != req.Term {
		return false
	}
	rpc.Respond(&raft.AppendEntriesResponse{
		RPCHeader: b.header,
		Term:      req.Term,
		LastLog:   b.raft.LastIndex(),
		Success:   true,
	}, nil)
	return true
}

// skipSnapshot acknowledges a snapshot that holds nothing new, without installing it. Raft gets a heartbeat
// instead, from which it learns the leader and the term. The acknowledgement is true: a snapshot holds only committed
// entries, and this replica has applied them.
func (b *inbox) skipSnapshot(req *raft.InstallSnapshotRequest, rpc raft.RPC) {
	response := b.deliver(heartbeatFor(req), nil)
	if beat, ok := response.Response.(*raft.AppendEntriesResponse); ok {
		response.Response = &raft.InstallSnapshotResponse{
			RPCHeader: beat.RPCHeader,
			Term:      beat.Term,
			Success:   beat.Success,
		}
	}
	// Discard the snapshot's data in the background, so that other RPCs do not wait. The goroutine exits at the
	// latest when the connection closes.
	go func() {
		_, _ = io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(response.Response, response.Error)
	}()
}

// installed trims the log after raft has attempted to install a snapshot.
func (b *inbox) installed(req *raft.InstallSnapshotRequest) {
	if b.raft.AppliedIndex() < req.LastLogIndex {
		return
	}
	b.restored = entryID{term: req.LastLogTerm, index: req.LastLogIndex}
	if err := dropConflicting(b.logs, req.LastLogIndex, req.LastLogTerm); err != nil {
		b.store.failOp("trimming the log", err)
	}
}

// dropConflicting deletes the log up to index unless it agrees with a snapshot that ends at index and term.
// Raft would keep the conflicting entries and replicate them once it becomes leader. And if the log ends before
// index, the next entry would leave a gap, which not every log store accepts.
//
// Conflicting entries after index are kept, because raft caches the last index and must find that entry when it
// compares logs. Raft truncates them when a leader sends replacements. Until then this replica cannot be
// elected, because its log is less up to date than a quorum's.
func dropConflicting(logs raft.LogStore, index, term uint64) error {
	first, err1 := logs.FirstIndex()
	last, err2 := logs.LastIndex()
	if err := errors.Join(err1, err2); err != nil || last == 0 || first > index {
		return err
	}

	var l raft.Log
	switch err := logs.GetLog(index, &l); {
	case err == nil && l.Term == term:
		return nil
	case err != nil && !errors.Is(err, raft.ErrLogNotFound):
		return err
	}
	return logs.DeleteRange(first, min(index, last))
}
