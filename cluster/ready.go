package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/tasks"
)

// errStopping is the answer to probes from the moment when the node is told to stop.
var errStopping = errors.New("the node stops")

// Retire makes the probes say that this node stops. It goes on serving its clients until [Node.Stop].
func (n *Node) Retire() { n.retiring.Store(true) }

// up returns the running node, or the reason why clients are not served.
func (n *Node) up() (*running, error) {
	r := n.running.Load()
	switch {
	case n.retiring.Load() || n.ctx.Err() != nil:
		return nil, errStopping
	case r == nil:
		return nil, metadata.ErrNotUp
	}
	return r, n.closed()
}

// errClosed is why clients get the error LOADING while a backup is being restored.
var errClosed = errors.New("a backup is being restored")

// closed returns the reason why all groups reject the commands of clients, nil if they do not.
func (n *Node) closed() error {
	if n.restoring.Load() {
		return errClosed
	}
	return nil
}

// ReadyNow returns nil if this node has what it is to have, so that another one may stop. With the name of a group it returns
// nil if that group can be read and written.
func (n *Node) ReadyNow(ctx context.Context, name string) error {
	r, err := n.up()
	switch {
	case err != nil:
		return err
	case name == "":
		return n.readiness.ask(func() []health.Flaw { return r.flaws() })
	}
	if err := n.serves(ctx, name); err != nil {
		return err
	}
	for _, g := range r.survey.Groups() {
		if g.Name == name && !g.Health.Writable {
			return fmt.Errorf("group %s cannot be written: %s", name, g.Health.Why)
		}
	}
	return nil
}

// readiness shares a judgement among the probes and metrics that ask for it at the same time.
type readiness struct {
	turn  tasks.Turn
	now   health.Readiness
	asked time.Time
	last  error
	lost  atomic.Bool // the earlier judgements do not count any more
}

// readyEvery is how long a judgement is used again.
const readyEvery = time.Second

func (r *readiness) ask(flaws func() []health.Flaw) error {
	r.turn.Begin()
	defer r.turn.End()
	if r.lost.Swap(false) {
		r.now, r.asked = health.Readiness{}, time.Time{}
	}
	if r.asked.IsZero() || time.Since(r.asked) >= readyEvery {
		r.last = r.now.Next(time.Now(), flaws())
		r.asked = time.Now()
	}
	return r.last
}

// pending reports whether the node has yet to become ready.
func (r *readiness) pending() bool {
	r.turn.Begin()
	defer r.turn.End()
	return r.lost.Load() || r.asked.IsZero() || r.last != nil
}

// becomeReady judges the node until it is ready, also if no probe asks. Else the first probe might come during an outage, when no
// leader can tell that the node has everything.
func (n *Node) becomeReady() {
	for n.tasks.Pause(readyEvery, false) {
		if n.readiness.pending() {
			_ = n.ReadyNow(n.ctx, "") // remembered for the next probe
		}
	}
}

// restart is called when the node has lost a replica because its group was recovered. Until it has a new one, it is as unready as
// a node that has just started.
func (r *readiness) restart() { r.lost.Store(true) }

// leaderTimeout is how long a probe waits for the leaders.
const leaderTimeout = time.Second

// flaws compares the replicas on this node with their leaders. It asks no other nodes, because a node that hangs must not make
// the others unready.
func (n *running) flaws() (list []health.Flaw) {
	ctx, cancel := context.WithTimeout(n.ctx, leaderTimeout)
	defer cancel()
	if err := n.complete(); err != nil {
		list = append(list, health.Flaw{Weight: health.Filling, Why: err.Error()})
	}
	leads := n.leaders(ctx)
	for name, g := range n.groups {
		here := g.Status()
		list = append(list, health.Own(&here, leads[name]))
	}
	return list
}

// leaders returns the status of each leader that this node follows and that answers, by the names of the groups.
func (n *running) leaders(ctx context.Context) map[string]*group.Status {
	nodes := map[string]bool{}
	for _, g := range n.groups {
		if id := g.Leader(); id != "" {
			nodes[id] = true
		}
	}
	var mu sync.Mutex
	var asking sync.WaitGroup
	leads := map[string]*group.Status{}
	for id := range nodes {
		asking.Go(func() {
			all, _ := n.survey.Node(ctx, id) // without an answer, nobody can tell
			mu.Lock()
			defer mu.Unlock()
			for i := range all {
				if all[i].Serving {
					leads[all[i].Group] = &all[i]
				}
			}
		})
	}
	asking.Wait()
	return leads
}
