package sentinel

import (
	"context"
	"sync"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
)

// A sentinel learns of new leaders by long-polling the nodes. This file saves some of those polls while leadership is
// stable. A claim is a node's recent report that it leads a group.
//
// A node becomes a leader only after another has stopped leading, or has gone silent. So while every group has a valid
// claim, a node that leads nothing has no news. Its poller then rests: it only checks once per restInterval that the
// node is alive. As soon as a claim expires or is withdrawn, the sentinel long-polls all nodes again.

const (
	// restInterval is well below minDownAfter and maxResultAge.
	restInterval = time.Second
	// claimValidity is the time between a leader's reports, with room for a round trip. The claim of a silent leader
	// must expire before a successor is elected, so pollers rest only with an election timeout of minRestElection or
	// more.
	claimValidity   = pollHold + 250*time.Millisecond
	minRestElection = time.Second
)

// claims records which groups' leaders have recently reported.
type claims struct {
	withdrawn tasks.Broadcast

	mu      sync.Mutex
	byGroup map[string]claim
}

type claim struct {
	node  string
	until time.Time
}

// set replaces a node's claims. leads is nil if its poll has failed.
func (cs *claims) set(node string, leads map[string]epoch) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for group, c := range cs.byGroup {
		if _, still := leads[group]; c.node == node && !still {
			delete(cs.byGroup, group)
			cs.withdrawn.Signal()
		}
	}
	for group := range leads {
		cs.byGroup[group] = claim{node: node, until: time.Now().Add(claimValidity)}
	}
}

// validFor returns how much longer all groups that have a master name have a valid claim.
func (cs *claims) validFor(groups []system.Group) time.Duration {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	valid := claimValidity
	for _, g := range groups {
		if g.Name != placement.System {
			valid = min(valid, time.Until(cs.byGroup[g.Name].until))
		}
	}
	return valid
}

// rest waits for restInterval. It returns false as soon as one of the groups lacks a valid claim, or ctx is done.
func (cs *claims) rest(ctx context.Context, groups []system.Group) bool {
	for end := time.Now().Add(restInterval); time.Now().Before(end); {
		withdrawn := cs.withdrawn.Wait()
		valid := cs.validFor(groups)
		if valid <= 0 {
			return false
		}
		select {
		case <-time.After(min(valid, time.Until(end))):
		case <-withdrawn:
		case <-ctx.Done():
			return false
		}
	}
	return true
}
