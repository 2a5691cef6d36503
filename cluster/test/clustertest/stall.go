package clustertest

import (
	"bytes"
	"runtime/debug"
	"sync/atomic"

	"phonond/cluster/internal/group"
	"phonond/cluster/status"
)

// Stall blocks a loop of a node's replicas, as a deadlock would. The zero value lets it run.
type Stall struct{ resumed atomic.Pointer[chan struct{}] }

// Begin blocks the loop at its next entry. It reports false if the stall has begun already.
func (s *Stall) Begin() bool { return s.resumed.CompareAndSwap(nil, new(make(chan struct{}))) }

// End lets the loop continue.
func (s *Stall) End() {
	if resumed := s.resumed.Swap(nil); resumed != nil {
		close(*resumed)
	}
}

func (s *Stall) wait() {
	if resumed := s.resumed.Load(); resumed != nil {
		<-*resumed
	}
}

// InApplyLoop places the stall after each entry that a replica of a data group applies. The state is not locked there:
// virtual time stands still while a goroutine waits for that lock.
func (s *Stall) InApplyLoop(c *group.Config) {
	if c.Outbox != nil {
		c.Outbox = stalledOutbox{Outbox: c.Outbox, stall: s}
	}
}

type stalledOutbox struct {
	group.Outbox
	stall *Stall
}

func (o stalledOutbox) Applied(e group.Applied) {
	o.stall.wait()
	o.Outbox.Applied(e)
}

// InRaftLoop places the stall where the Raft loop checks the disk's free space, before it stores entries.
func (s *Stall) InRaftLoop(c *group.Config) {
	space := c.Space
	c.Space = func() status.Space {
		if s.resumed.Load() != nil && bytes.Contains(debug.Stack(), []byte("raft.(*Raft).run(")) {
			s.wait()
		}
		return space()
	}
}
