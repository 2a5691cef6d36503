package pubsub

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
)

// invalidator sends CLIENT TRACKING invalidations to this node's clients. It long-polls the change [Feed] of
// every node, but only while some client tracks keys.
//
// All cached keys are invalidated when a feed is reset, as on a leader change, and when a group has been silent
// for maxSilence. So no client keeps a stale value for much longer than that.
type invalidator struct {
	Config
	feed *Feed

	mu        sync.Mutex
	active    bool
	lastTrack time.Time // when a client last enabled tracking
	// freshAt holds, by group, the start time of the last poll that its leader answered.
	freshAt map[string]time.Time
	// flushedAt holds, by group, when all cached keys were last invalidated because its leader was silent.
	flushedAt map[string]time.Time
}

const (
	maxSilence = 3 * time.Second
	// retryInterval is the delay after a failed poll, and the period of the check for new nodes and silent
	// groups.
	retryInterval = 100 * time.Millisecond
	// trackingIdle is how long polling continues after the last Track if no client tracks keys.
	trackingIdle = 10 * time.Second
)

// Track starts delivering invalidations to this node's clients. It waits up to maxSilence until every group's
// leader has replied, because the first reply from a leader invalidates all cached keys. It does not wait for a group that
// is down; the cached keys are invalidated for as long as that is silent.
func (b *Broker) Track(ctx context.Context, down func(group string) bool) {
	h := &b.invalidator
	h.mu.Lock()
	h.lastTrack = time.Now()
	if !h.active {
		h.active = true
		h.freshAt = map[string]time.Time{}
		h.flushedAt = map[string]time.Time{}
		h.Tasks.Go(h.run)
	}
	h.mu.Unlock()
	for end := time.Now().Add(maxSilence); time.Now().Before(end) && !h.allFresh(down); {
		if !tasks.Sleep(ctx, retryInterval/10) {
			return
		}
	}
}

func (h *invalidator) allFresh(down func(group string) bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range h.State.Load().RegionNames() {
		if time.Since(h.freshAt[name]) > maxSilence && !down(name) {
			return false
		}
	}
	return true
}

// run keeps one poll loop per node running until no client tracks keys.
func (h *invalidator) run() {
	ctx, cancel := context.WithCancel(h.Tasks.Ctx)
	defer cancel()
	asked := map[string]context.CancelFunc{} // cancels the poll loop of each node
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
			h.Server.Get().InvalidateAll()
		}
		if !h.Tasks.Pause(retryInterval, false) {
			return
		}
	}
}

func (h *invalidator) stillNeeded() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.active = h.Server.Get().Tracking() > 0 || time.Since(h.lastTrack) < trackingIdle
	return h.active
}

// anyStale reports whether a group has been silent for too long. Clients may keep caching its keys, so it
// reports this again every maxSilence.
func (h *invalidator) anyStale() (missed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range h.State.Load().RegionNames() {
		if time.Since(h.freshAt[name]) > maxSilence && time.Since(h.flushedAt[name]) > maxSilence {
			h.flushedAt[name] = time.Now()
			missed = true
		}
	}
	return missed
}

// pollLoop polls one node's change feed until ctx is done.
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
		case a.Missed && len(a.Groups) > 0:
			// A reset matters only if the node leads a group; else the new leader reports it.
			h.Server.Get().InvalidateAll()
		case len(a.Keys) > 0:
			h.Server.Get().Invalidate(a.Keys)
		}
		q = a.changesQuery
		h.markFresh(a.Groups, began)
	}
}

// markFresh records that all changes in groups up to time at have been delivered.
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

// serveChanges handles a poll of the change feed from another node.
func (h *invalidator) serveChanges(in []byte) ([]byte, error) {
	var q changesQuery
	if err := json.Unmarshal(in, &q); err != nil {
		return nil, err
	}
	a := h.feed.poll(h.Tasks.Ctx, q, h.ledGroups)
	if err := h.Tasks.Ctx.Err(); err != nil && a.changesQuery == q {
		return nil, err // a stopping node holds no poll, and only an error delays the next one
	}
	return a.encode(), nil
}

// ledGroups returns the region groups that this node leads.
func (h *invalidator) ledGroups() (names []string) {
	for name, g := range h.Groups.All() { // reloaded, since the poll may have waited for a while
		if name != placement.System && g.IsLeader() {
			names = append(names, name)
		}
	}
	return names
}
