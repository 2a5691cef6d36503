package raftshim

import (
	"errors"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// leaseGrants is what a voter has promised to its leader: not to help to elect another leader for a while. Meanwhile the
// leader answers reads without asking anybody: see [lease].
//
// A promise binds the replica in both directions: it grants no votes, and asks for none.
type leaseGrants struct {
	uptime func() time.Duration
	mu     sync.Mutex
	until  time.Duration
	// voting is true while raft decides about a vote. Raft may grant it after it has told its old term.
	voting bool
}

// grant promises not to vote for d. The caller reads the term of the replica after that, and sends it with the promise.
// The result is 0 if no promise can be given now.
func (p *leaseGrants) grant(d time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.voting {
		return 0
	}
	p.until = max(p.until, p.uptime()+d)
	return d
}

// tryVote calls f, in which raft may vote, unless a promise forbids it.
func (p *leaseGrants) tryVote(f func()) (allowed bool) {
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

// errLeaseGranted is the error of raft's requests for votes while a promise forbids them.
var errLeaseGranted = errors.New("this replica has promised its leader not to ask for votes yet")

func (p *leaseGrants) checkExpired() error {
	if p.remaining() > 0 {
		return errLeaseGranted
	}
	return nil
}

// remaining returns for how long the promise still binds this replica.
func (p *leaseGrants) remaining() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(p.until-p.uptime(), 0)
}

// RequestVote asks another voter for its vote.
func (t transport) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.sendVoteRequest(func() error { return t.NetworkTransport.RequestVote(id, to, args, resp) })
}

// RequestPreVote asks another voter whether it would vote for this replica.
func (t transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.sendVoteRequest(func() error { return t.NetworkTransport.RequestPreVote(id, to, args, resp) })
}

// sendVoteRequest asks another voter unless a promise forbids it, and asks again while the connection turns out to be closed. Raft keeps
// up to pooledConnections to another replica, and all of them are closed if its process has started again since. Raft itself
// would ask again only in the next election.
func (t transport) sendVoteRequest(ask func() error) (err error) {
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

// isConnClosed reports whether the other replica's system has closed the connection.
func isConnClosed(err error) bool {
	if decoding, ok := errors.AsType[interface {
		error
		Cause() error
	}](err); ok { // raft's decoder wraps errors, but does not unwrap them
		err = decoding.Cause()
	}
	for _, closed := range []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE} {
		if errors.Is(err, closed) {
			return true
		}
	}
	return false
}
