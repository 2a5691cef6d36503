package group

import "phonond/redisproto/command"

// Feed gets the keys that change in a group while this replica leads it. The clients that may have
// cached them are told: see CLIENT TRACKING in package redisproto.
//
// Its methods must not block.
type Feed interface {
	// HasSubscribers reports whether anybody wants to know the keys. It is called for each entry.
	HasSubscribers() bool
	// Changed is called after an entry that has changed keys. With all, any key may have changed.
	Changed(keys []command.KeyChange, all bool)
	// BecameLeader is called when this replica has begun to lead. From then on Changed is called.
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

// beginFeed is called before an entry is applied, with the term in which it was proposed.
func (g *Group) beginFeed(term uint64) {
	g.changeBatch.wanted = g.cfg.Feed != nil && g.ledTerm.Load() == term && g.cfg.Feed.HasSubscribers()
}

// flushFeed passes on the changes of the entry that was just applied.
func (g *Group) flushFeed() {
	f := &g.changeBatch
	if len(f.keys) > 0 || f.all {
		g.cfg.Feed.Changed(f.keys, f.all)
	}
	f.keys, f.all = nil, false
}
