package pubsub

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"phonond/cluster/placement"
)

// hearing finds out which keys change in all groups, and passes them on to the clients of this node that
// track keys: see CLIENT TRACKING in package redisproto. It asks the [feed] of every node, and each answers
// when there are changes. While no client tracks keys, it does nothing.
//
// All clients are told that any key may have changed if a feed has begun anew, which it does when its node
// begins to lead a group, and whenever a group was not heard of for maxUnheard. So no client keeps an old
// value for much longer than that.
type invalidator struct {
	Config
	feed *Feed

	mu     sync.Mutex
	active bool
	begun  time.Time // when a client last began to track keys
	// heard is since when each group was not heard of: when the last question was asked to which a node
	// has answered that it leads the group.
	heard map[string]time.Time
	// warned is when the clients were last told that any key may have changed because of a silent group.
	warned map[string]time.Time
}

const (
	maxUnheard = 3 * time.Second
	// hearPause is how long a node waits before it asks again a node that did not answer, and how often it
	// looks for new nodes and silent groups.
	hearPause = 100 * time.Millisecond
	// hearIdle is how long hearing goes on without clients that track keys.
	hearIdle = 10 * time.Second
)

// begin makes sure that this node hears of changes. If a group has no leader, it waits for a while: when the
// group is led again, the clients are told that any key may have changed.
func (b *Broker) Track(ctx context.Context) {
	h := &b.invalidator
	h.mu.Lock()
	h.begun = time.Now()
	if !h.active {
		h.active, h.heard, h.warned = true, map[string]time.Time{}, map[string]time.Time{}
		h.Tasks.Go(h.run)
	}
	h.mu.Unlock()
	for end := time.Now().Add(maxUnheard); time.Now().Before(end) && !h.hearsAll(); {
		select {
		case <-time.After(hearPause / 10):
		case <-ctx.Done():
			return
		}
	}
}

func (h *invalidator) hearsAll() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range h.State.Load().RegionNames() {
		if time.Since(h.heard[name]) > maxUnheard {
			return false
		}
	}
	return true
}

// run hears until no client tracks keys any more.
func (h *invalidator) run() {
	ctx, cancel := context.WithCancel(h.Tasks.Ctx)
	defer cancel()
	asked := map[string]context.CancelFunc{} // by node
	for h.goesOn() {
		state := h.State.Load()
		for _, node := range state.Nodes {
			if asked[node.ID] == nil {
				asking, stop := context.WithCancel(ctx)
				asked[node.ID] = stop
				h.Tasks.Go(func() { h.ask(asking, node.ID) })
			}
		}
		for id, stop := range asked {
			if state.Node(id) == nil {
				stop()
				delete(asked, id)
			}
		}
		if h.missesAny() {
			h.Server().InvalidateAll()
		}
		if !h.Tasks.Pause(hearPause, false) {
			return
		}
	}
}

func (h *invalidator) goesOn() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.active = h.Server().Tracking() > 0 || time.Since(h.begun) < hearIdle
	return h.active
}

// missesAny reports whether a group was not heard of for too long. Clients may go on reading its keys, so they
// are told again and again.
func (h *invalidator) missesAny() (missed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range h.State.Load().RegionNames() {
		if time.Since(h.heard[name]) > maxUnheard && time.Since(h.warned[name]) > maxUnheard {
			h.warned[name], missed = time.Now(), true
		}
	}
	return missed
}

// ask asks one node for changes, again and again.
func (h *invalidator) ask(ctx context.Context, node string) {
	var q changesQuery
	for ctx.Err() == nil {
		began := time.Now()
		a, err := h.askChanges(ctx, node, q)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			h.Tasks.Pause(hearPause, false)
			continue
		case a.Missed && len(a.Groups) > 0: // else the node that leads the groups next has a new feed
			h.Server().InvalidateAll()
		case len(a.Keys) > 0:
			h.Server().Invalidate(a.Keys)
		}
		q = a.changesQuery
		h.note(a.Groups, began)
	}
}

// note notes that everything which had changed in these groups at a time was passed on.
func (h *invalidator) note(groups []string, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range groups {
		if h.heard[name].Before(at) {
			h.heard[name] = at
		}
	}
}

func (h *invalidator) askChanges(ctx context.Context, node string, q changesQuery) (a changesAnswer, err error) {
	if node == h.Peers.Self {
		return h.feed.answer(ctx, q, h.ledHere), nil
	}
	ctx, cancel := context.WithTimeout(ctx, maxUnheard)
	defer cancel()
	in, err := json.Marshal(q)
	if err != nil {
		return a, err
	}
	out, err := h.Peers.Call(ctx, node, "changes", in)
	if err != nil {
		return a, err
	}
	return decodeChanges(out)
}

// serveChanges waits until a key has changed in a group that this node leads.
func (h *invalidator) serveChanges(in []byte) ([]byte, error) {
	var q changesQuery
	if err := json.Unmarshal(in, &q); err != nil {
		return nil, err
	}
	return h.feed.answer(h.Tasks.Ctx, q, h.ledHere).encode(), nil
}

// ledHere returns the groups with keys of clients that this node leads.
func (h *invalidator) ledHere() (names []string) {
	for name, g := range h.Peers.Groups() { // the present ones, because an answer may have waited for long
		if name != placement.System && g.IsLeader() {
			names = append(names, name)
		}
	}
	return names
}
