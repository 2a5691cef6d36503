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
// begins to lead a group, and whenever a group was not heard of for maxSilence. So no client keeps an old
// value for much longer than that.
type invalidator struct {
	Config
	feed *Feed

	mu        sync.Mutex
	active    bool
	lastTrack time.Time // when a client last began to track keys
	// freshAt is since when each group was not heard of: when the last question was asked to which a node
	// has answered that it leads the group.
	freshAt map[string]time.Time
	// flushedAt is when the clients were last told that any key may have changed because of a silent group.
	flushedAt map[string]time.Time
}

const (
	maxSilence = 3 * time.Second
	// retryInterval is how long a node waits before it asks again a node that did not answer, and how often it
	// looks for new nodes and silent groups.
	retryInterval = 100 * time.Millisecond
	// trackingIdle is how long hearing goes on without clients that track keys.
	trackingIdle = 10 * time.Second
)

// begin makes sure that this node hears of changes. If a group has no leader, it waits for a while: when the
// group is led again, the clients are told that any key may have changed.
func (b *Broker) Track(ctx context.Context) {
	h := &b.invalidator
	h.mu.Lock()
	h.lastTrack = time.Now()
	if !h.active {
		h.active, h.freshAt, h.flushedAt = true, map[string]time.Time{}, map[string]time.Time{}
		h.Tasks.Go(h.run)
	}
	h.mu.Unlock()
	for end := time.Now().Add(maxSilence); time.Now().Before(end) && !h.allFresh(); {
		select {
		case <-time.After(retryInterval / 10):
		case <-ctx.Done():
			return
		}
	}
}

func (h *invalidator) allFresh() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range h.State.Load().RegionNames() {
		if time.Since(h.freshAt[name]) > maxSilence {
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
	for h.stillNeeded() {
		state := h.State.Load()
		for _, node := range state.Nodes {
			if asked[node.ID] == nil {
				asking, stop := context.WithCancel(ctx)
				asked[node.ID] = stop
				h.Tasks.Go(func() { h.pollLoop(asking, node.ID) })
			}
		}
		for id, stop := range asked {
			if state.Node(id) == nil {
				stop()
				delete(asked, id)
			}
		}
		if h.anyStale() {
			h.Server().InvalidateAll()
		}
		if !h.Tasks.Pause(retryInterval, false) {
			return
		}
	}
}

func (h *invalidator) stillNeeded() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.active = h.Server().Tracking() > 0 || time.Since(h.lastTrack) < trackingIdle
	return h.active
}

// anyStale reports whether a group was not heard of for too long. Clients may go on reading its keys, so they
// are told again and again.
func (h *invalidator) anyStale() (missed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range h.State.Load().RegionNames() {
		if time.Since(h.freshAt[name]) > maxSilence && time.Since(h.flushedAt[name]) > maxSilence {
			h.flushedAt[name], missed = time.Now(), true
		}
	}
	return missed
}

// pollLoop asks one node for changes, again and again.
func (h *invalidator) pollLoop(ctx context.Context, node string) {
	var q changesQuery
	for ctx.Err() == nil {
		began := time.Now()
		a, err := h.poll(ctx, node, q)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			h.Tasks.Pause(retryInterval, false)
			continue
		case a.Missed && len(a.Groups) > 0: // else the node that leads the groups next has a new feed
			h.Server().InvalidateAll()
		case len(a.Keys) > 0:
			h.Server().Invalidate(a.Keys)
		}
		q = a.changesQuery
		h.markFresh(a.Groups, began)
	}
}

// markFresh notes that everything which had changed in these groups at a time was passed on.
func (h *invalidator) markFresh(groups []string, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range groups {
		if h.freshAt[name].Before(at) {
			h.freshAt[name] = at
		}
	}
}

func (h *invalidator) poll(ctx context.Context, node string, q changesQuery) (a changesReply, err error) {
	if node == h.Peers.Self {
		return h.feed.poll(ctx, q, h.ledGroups), nil
	}
	ctx, cancel := context.WithTimeout(ctx, maxSilence)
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
	return h.feed.poll(h.Tasks.Ctx, q, h.ledGroups).encode(), nil
}

// ledGroups returns the groups with keys of clients that this node leads.
func (h *invalidator) ledGroups() (names []string) {
	for name, g := range h.Peers.Groups() { // the present ones, because an answer may have waited for long
		if name != placement.System && g.IsLeader() {
			names = append(names, name)
		}
	}
	return names
}
