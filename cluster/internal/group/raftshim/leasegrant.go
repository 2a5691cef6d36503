package raftshim

import (
	"errors"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// leaseGrants tracks a voter's lease grants: promises to the leader to neither grant nor request votes for a
// while. They let the leader serve reads without contacting a quorum.
type leaseGrants struct {
	uptime   func() time.Duration
	abstains func() bool // see [Config.Abstains], which has the effect of a grant
	mu       sync.Mutex
	until    time.Duration
	// voting is true while raft handles a vote request. Raft may report its old term during that time and still
	// grant the vote.
	voting bool
}

// grant promises the leader not to vote for the duration d. It returns d, or 0 if a vote is being decided.
func (p *leaseGrants) grant(d time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.voting {
		return 0
	}
	p.until = max(p.until, p.uptime()+d)
	return d
}

// tryVote calls f, in which raft may vote, unless a lease grant is in force. It reports whether it called f.
func (p *leaseGrants) tryVote(f func()) (allowed bool) {
	if p.abstaining() {
		return false
	}
	p.mu.Lock()
	p.voting = p.uptime() >= p.until
	allowed = p.voting
	p.mu.Unlock()
	if allowed {
		f()
		p.mu.Lock()
		p.voting = false
		p.mu.Unlock()
	}
	return allowed
}

// errLeaseGranted fails raft's vote requests while a lease grant is in force.
var errLeaseGranted = errors.New("cannot campaign while a lease grant is in force")

// errAbstains fails them while the replica abstains.
var errAbstains = errors.New("cannot campaign before this node has met another region")

func (p *leaseGrants) abstaining() bool { return p.abstains != nil && p.abstains() }

func (p *leaseGrants) checkExpired() error {
	if p.abstaining() {
		return errAbstains
	}
	if p.remaining() > 0 {
		return errLeaseGranted
	}
	return nil
}

// remaining returns the time until all lease grants have expired.
func (p *leaseGrants) remaining() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(p.until-p.uptime(), 0)
}

// RequestVote asks another voter for its vote.
func (t transport) RequestVote(
	id raft.ServerID,
	_ raft.ServerAddress,
	args *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse,
) error {
	return t.sendVoteRequest(func() error {
		if err := t.checkTerm(args.Term); err != nil {
			return err
		}
		return t.network.call(id, rpcRequestVote, args, resp, 0)
	})
}

// RequestPreVote asks another voter whether it would vote for this replica.
func (t transport) RequestPreVote(
	id raft.ServerID,
	_ raft.ServerAddress,
	args *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	return t.sendVoteRequest(func() error { return t.network.call(id, rpcRequestPreVote, args, resp, 0) })
}

// sendVoteRequest sends a vote request unless a lease grant is in force, and retries if the connection turns
// out to be closed. After a peer restarts, all pooled connections to it are dead, and raft itself would retry
// only in the next election.
func (t transport) sendVoteRequest(ask func() error) (err error) {
	if t.network.withdrawn.Load() {
		return errWithdrawn
	}
	for range pooledConnections + 1 {
		if err = t.grants.checkExpired(); err != nil {
			break
		}
		if err = ask(); !isConnClosed(err) {
			break
		}
	}
	return err
}

// isConnClosed reports whether err means that the peer has closed the connection.
func isConnClosed(err error) bool {
	if decoding, ok := errors.AsType[decodeError](err); ok {
		err = decoding.Cause()
	}
	for _, closed := range []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE} {
		if errors.Is(err, closed) {
			return true
		}
	}
	return false
}

// decodeError is an error of the MessagePack decoder, which wraps errors without implementing Unwrap.
type decodeError interface {
	error
	Cause() error
}
