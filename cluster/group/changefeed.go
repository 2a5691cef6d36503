package group

import "phonond/redisproto/command"

// Feed receives the keys that change while this replica is the leader, so that client-side caches can be
// invalidated (CLIENT TRACKING). Its methods must not block.
type Feed interface {
	// HasSubscribers reports whether changes should be collected. It is called for each entry.
	HasSubscribers() bool
	// Changed is called after an entry has changed keys. If all is true, any key may have changed.
	Changed(keys []command.KeyChange, all bool)
	// BecameLeader is called when this replica becomes the leader, before any call of Changed.
	BecameLeader()
}

// changeBatch collects the changes of one entry for the [Feed].
type changeBatch struct {
	wanted bool
	keys   []command.KeyChange
	all    bool
}

func (f *changeBatch) changed(key, by string) {
	if f.wanted {
		f.keys = append(f.keys, command.KeyChange{Key: key, By: by})
	}
}

func (f *changeBatch) replaced() { f.all = f.wanted }

// beginFeed decides whether to collect the keys that the next entry changes. term is that entry's term.
func (g *Group) beginFeed(term uint64) {
	g.changeBatch.wanted = g.cfg.Feed != nil && g.ledTerm.Load() == term && g.cfg.Feed.HasSubscribers()
}

// flushFeed passes the keys changed by the entry that was just applied to the [Feed].
func (g *Group) flushFeed() {
	f := &g.changeBatch
	if len(f.keys) > 0 || f.all {
		g.cfg.Feed.Changed(f.keys, f.all)
	}
	f.keys, f.all = nil, false
}
