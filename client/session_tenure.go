package client

import (
	"cmp"
	"context"
)

// tenure is the time until a process next loses what it holds. It spans the sessions that end while it holds nothing.
type tenure struct {
	ctx context.Context // cancelled by the loss, or when the process ends
	end context.CancelCauseFunc
	// program is like ctx, but ignores a loss of nothing but the references of caches. The next tenure then inherits it.
	program    context.Context
	endProgram context.CancelCauseFunc

	number  int  // counts the tenures of the process
	watched bool // the program learns of the loss
}

// newTenure returns the successor of the current tenure, if any. p.mu must be held once the process runs.
func (p *Process) newTenure() *tenure {
	t := new(tenure)
	if p.tenure != nil {
		t.number = p.tenure.number + 1
	}
	t.ctx, t.end = context.WithCancelCause(p.ctx)
	if p.tenure != nil && p.tenure.program.Err() == nil {
		t.program, t.endProgram = p.tenure.program, p.tenure.endProgram
	} else {
		t.program, t.endProgram = context.WithCancelCause(p.ctx)
	}
	return t
}

func (p *Process) currentTenure() *tenure {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.tenure
}

// reportedTenure returns the tenure that [Process.Context] stands for. If watch is set, the program learns of its loss.
func (p *Process) reportedTenure(watch bool) *tenure {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.unreleased == 0 && p.isConfirmed() {
		p.lostTenure = nil
	}
	t := cmp.Or(p.lostTenure, p.tenure)
	t.watched = t.watched || watch
	if t.watched && t == p.lostTenure {
		p.knownLoss = t
	}
	return t
}

// knownLossSince returns why the process has ended, or has lost a tenure from t on in a way that the program can know
// of. Otherwise it returns nil.
func (p *Process) knownLossSince(t *tenure) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.knownLoss != nil && p.knownLoss.number >= t.number {
		return context.Cause(p.knownLoss.ctx)
	}
	return p.ended()
}

// ownerState says what is held under an owner name.
type ownerState byte

const (
	holdsNothing  ownerState = iota // a request is in flight, or the grant does not tie the process to its session
	heldByCache                     // a reference, which its cache acquires again after a loss
	heldByProgram                   // a lock, permits or a reference
	lostByProgram                   // the same after a loss, until the program releases it
)

// registerOwner marks a single-use owner name as in use, so that the background scan does not release its
// grants. Call the returned function after the release, or if nothing was acquired.
func (p *Process) registerOwner(owner string) (over func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.owners[owner] = holdsNothing
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.owners[owner] == lostByProgram {
			p.unreleased--
		}
		delete(p.owners, owner)
	}
}

// keep records that owner holds a grant in the given session, and returns the tenure with which that ends. It returns
// nil if the session was replaced or may have expired, or the owner name is no longer in use.
func (p *Process) keep(owner, id string, as ownerState) *tenure {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, inUse := p.owners[owner]; !inUse || p.ctx.Err() != nil || p.session.id != id || !p.isConfirmed() {
		return nil
	}
	p.owners[owner] = as
	return p.tenure
}

// holds reports whether the process holds any lock, permit or reference. p.mu must be held.
func (p *Process) holds() bool {
	for _, state := range p.owners {
		if state == heldByCache || state == heldByProgram {
			return true
		}
	}
	return false
}

// loseHoldings ends the session and the tenure, unless the process holds nothing. p.mu must be held.
func (p *Process) loseHoldings(why error) {
	if p.ctx.Err() != nil || !p.holds() {
		return
	}
	p.tenure.end(why)
	for owner, state := range p.owners {
		switch state {
		case heldByCache:
			p.owners[owner] = holdsNothing
		case heldByProgram:
			p.owners[owner] = lostByProgram
			p.unreleased++
			p.tenure.endProgram(why)
		}
	}
	for g := range p.held {
		p.session.mustExpire = p.session.mustExpire || g.delayed
	}
	clear(p.held)
	p.session.over = true
	p.lostTenure = p.tenure
	if p.tenure.watched || p.o.OnLost != nil || p.tenure.program.Err() != nil {
		p.knownLoss = p.tenure
	}
	p.tenure = p.newTenure()

	signal(p.renewNow)
	select {
	case p.lostNow <- why:
	default: // OnLost has yet to hear of the last loss
	}
}
