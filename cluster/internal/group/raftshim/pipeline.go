package raftshim

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/tasks"
)

// The bounds of the unacknowledged messages to one follower. The last message may exceed maxPipelinedBytes.
const (
	maxPipelinedMessages = 128
	maxPipelinedBytes    = 2 * MaxMessageBytes
)

// PipelineLimits lowers the number of messages in flight, and of entries per message. 0 selects the default.
type PipelineLimits struct{ Messages, Entries int }

func (l PipelineLimits) messages() int { return cmp.Or(l.Messages, maxPipelinedMessages) }
func (l PipelineLimits) entries() int  { return cmp.Or(l.Entries, maxAppendEntries) }

// errRejected ends a pipeline whose follower has rejected a message.
var errRejected = errors.New("the follower rejected entries")

// pipeline sends entries to a follower without waiting for its responses. After any failure, raft closes the
// pipeline and recovers with [transport.AppendEntries].
//
// The library's pipeline can deadlock: after a rejection raft stops consuming responses, and the sender waits for
// it forever (hashicorp/raft#612). Here, whatever ends the flow of responses also cancels ctx, and the sender
// never waits without ctx.
type pipeline struct {
	transport
	to        raft.ServerID
	conn      *conn
	ctx       context.Context
	fail      context.CancelCauseFunc
	responses chan raft.AppendFuture
	acked     chan struct{} // signalled after each response
	outruns   int           // see [pipeline.noteOutrun]; only [pipeline.receive] uses it

	mu       sync.Mutex
	inFlight []*message // the unacknowledged messages, oldest first
	bytes    int        // the size of their entries
	notice   notice     // what the last message that the follower has accepted told it
}

// message is a pipelined request. Raft sees it only once it has its response.
type message struct {
	request  raft.AppendEntriesRequest
	response raft.AppendEntriesResponse
	bytes    int
	start    time.Time
}

func (m *message) Error() error                          { return nil }
func (m *message) Start() time.Time                      { return m.start }
func (m *message) Request() *raft.AppendEntriesRequest   { return &m.request }
func (m *message) Response() *raft.AppendEntriesResponse { return &m.response }

// AppendEntriesPipeline starts a pipeline. Raft asks for one after each successful AppendEntries, so it is
// declined while it would only fail, or delay entries by a handshake.
func (t transport) AppendEntriesPipeline(id raft.ServerID, _ raft.ServerAddress) (raft.AppendPipeline, error) {
	if _, failing := t.failingWrites.Load(id); failing {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	c := t.network.takeIdle(id)
	if c == nil {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	if err := c.SetDeadline(time.Time{}); err != nil {
		c.close()
		return nil, err
	}

	p := &pipeline{
		transport: t,
		to:        id,
		conn:      c,
		responses: make(chan raft.AppendFuture, maxPipelinedMessages),
		acked:     make(chan struct{}, 1),
	}
	p.ctx, p.fail = context.WithCancelCause(t.network.open)
	context.AfterFunc(p.ctx, c.close) // unblocks a read or write in progress
	go func() { p.fail(p.receive()) }()
	return p, nil
}

// AppendEntries sends the entries of args and any backlog after them, in as many messages as needed. Raft continues
// after the last entry that is in args on return. It ignores the returned future.
//
// Each message names the last entry of the one before, so the follower checks all of them. Raft takes the match
// index from the response's own message.
func (p *pipeline) AppendEntries(
	args *raft.AppendEntriesRequest,
	_ *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.network.obsolete(p.to, p.conn) {
		return nil, errReplaced
	}
	if len(args.Entries) == 0 {
		return nil, p.sendCommitIndex(args)
	}

	// rest is the part that is still to be sent, and end the index at which to stop.
	rest := *args
	end := lastIndexOf(args)
	if len(args.Entries) == p.limits.entries() {
		// A full batch suggests that the follower lags further behind, so go on to the end of the log. Raft would send
		// the next batch only after a new entry or a timer. But no new entries come while the group waits for this very
		// follower, to complete a quorum or to take over as leader.
		end = p.store.raft.Load().LastIndex()
	} else if p.awaitBatch(args) {
		end = p.store.raft.Load().LastIndex()
		p.readBacklog(&rest, end)
	}

	// From here on, args.Entries is a result: it holds the last entry that was sent, from which raft continues.
	args.Entries = nil
	for len(rest.Entries) > 0 {
		n, err := p.send(rest)
		if err != nil {
			return nil, err
		}
		if n == 0 { // the next entry is withheld
			break
		}

		last := rest.Entries[n-1]
		args.Entries = rest.Entries[n-1 : n]
		rest.PrevLogEntry = last.Index
		rest.PrevLogTerm = last.Term
		rest.Entries = rest.Entries[n:]
		if len(rest.Entries) == 0 && last.Index < end {
			p.readBacklog(&rest, end)
		}
	}

	// Hold raft back while the oldest entry in flight is one that was committed without this follower. The follower is
	// then not part of the quorum, so no client waits for it. Pausing lets entries accumulate, which saves a distant
	// replica most of its messages and disk writes.
	return nil, p.await(nil, func() bool {
		for _, m := range p.inFlight {
			if len(m.request.Entries) > 0 {
				return m.request.Entries[0].Index > args.LeaderCommitIndex
			}
		}
		return true
	})
}

// readBacklog fills a request with the entries after its PrevLogEntry, at most up to index end. It leaves the request
// as it is if they are compacted, which raft then finds out itself.
func (p *pipeline) readBacklog(request *raft.AppendEntriesRequest, end uint64) {
	var entries []*raft.Log
	for i := request.PrevLogEntry + 1; i <= end && len(entries) < p.limits.entries(); i++ {
		l := new(raft.Log)
		if p.log.GetLog(i, l) != nil {
			return
		}
		entries = append(entries, l)
	}
	request.Entries = entries
	request.LeaderCommitIndex = p.store.raft.Load().CommitIndex()
}

// sendCommitIndex sends a request without entries once the pipeline is empty, unless new entries come first.
// Dropping it is then safe, because they carry the commit index too. It also drops a [pipeline.redundant] one.
func (p *pipeline) sendCommitIndex(args *raft.AppendEntriesRequest) error {
	idle := false
	err := p.await(p.log.appendedAfter(args.PrevLogEntry), func() bool {
		idle = len(p.inFlight) == 0
		return idle
	})
	if err == nil && idle && !p.redundant(args) {
		_, err = p.send(*args)
	}
	return err
}

// send waits for room in the pipeline, and sends as many of a request's entries as one message may carry. It
// returns their number.
func (p *pipeline) send(request raft.AppendEntriesRequest) (entries int, err error) {
	hasRoom := func() bool { return len(p.inFlight) < p.limits.messages() && p.bytes < maxPipelinedBytes }
	if err := p.await(nil, hasRoom); err != nil {
		return 0, err
	}
	m := &message{request: request, start: time.Now()}
	m.bytes, err = p.prepare(p.to, &m.request)
	if err != nil {
		return 0, err
	}

	p.mu.Lock()
	p.inFlight = append(p.inFlight, m)
	p.bytes += m.bytes
	if len(p.inFlight) == 1 {
		err = p.resetDeadline()
	}
	p.mu.Unlock()

	if err == nil {
		err = p.conn.writeRequest(rpcAppendEntries, &m.request, nil)
	}
	return len(m.request.Entries), err
}

// await blocks until ready, which is called with p.mu held, returns true, or until cancel is closed. It returns an
// error if the pipeline has failed.
func (p *pipeline) await(cancel <-chan struct{}, ready func() bool) error {
	for p.ctx.Err() == nil {
		p.mu.Lock()
		ok := ready()
		p.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-p.acked:
		case <-p.ctx.Done():
		case <-cancel:
			return nil
		}
	}
	return context.Cause(p.ctx)
}

// resetDeadline starts the timeout of the oldest message, which also covers a blocked write. p.mu must be held.
func (p *pipeline) resetDeadline() error {
	if len(p.inFlight) == 0 {
		return p.conn.SetReadDeadline(time.Time{})
	}
	return p.conn.SetReadDeadline(p.network.deadline(p.inFlight[0].bytes))
}

// receive passes responses to raft until the pipeline fails. A connection error is not passed on, because raft
// would count it as contact with the follower. It fails the next AppendEntries instead.
func (p *pipeline) receive() error {
	for {
		var response raft.AppendEntriesResponse
		if err := p.conn.readResponse(&response); err != nil {
			return err
		}
		m, err := p.acknowledge(response.Success)
		if err != nil {
			return err
		}

		m.response = response
		p.noteResponse(p.to, &m.request, &response)
		p.noteOutrun(m)
		select {
		case p.responses <- m:
		case <-p.ctx.Done():
			return nil
		}
		if !response.Success {
			return errRejected
		}
	}
}

// acknowledge removes the oldest message from the pipeline.
func (p *pipeline) acknowledge(accepted bool) (*message, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.inFlight) == 0 {
		return nil, errors.New("response without a request")
	}
	m := p.inFlight[0]
	p.inFlight[0] = nil
	p.inFlight = p.inFlight[1:]
	p.bytes -= m.bytes
	if accepted {
		p.notice = notice{last: lastIndexOf(&m.request), commit: m.request.LeaderCommitIndex, sent: m.start}
	}
	tasks.Wake(p.acked)
	return m, p.resetDeadline()
}

// Consumer returns the channel of acknowledged messages.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close ends the pipeline, and releases a blocked AppendEntries.
func (p *pipeline) Close() error {
	p.fail(raft.ErrPipelineShutdown)
	return nil
}
