package group

import "phonond/redisproto/command"

// Feed gets the keys that change in a group while this replica leads it. The clients that may have
// cached them are told: see CLIENT TRACKING in package redisproto.
//
// Its methods must not block.
type Feed interface {
	// Wanted reports whether anybody wants to know the keys. It is called for each entry.
	Wanted() bool
	// Changed is called after an entry that has changed keys. With all, any key may have changed.
	Changed(keys []command.KeyChange, all bool)
	// Led is called when this replica has begun to lead. From then on Changed is called.
	Led()
}

// fed collects the changes of one entry for the [Feed].
type fed struct {
	wanted bool
	keys   []command.KeyChange
	all    bool
}

func (f *fed) changed(key, by string) {
	if f.wanted {
		f.keys = append(f.keys, command.KeyChange{Key: key, By: by})
	}
}

func (f *fed) replaced() { f.all = f.wanted }

// beginFeed is called before an entry is applied, with the term in which it was proposed.
func (g *Group) beginFeed(term uint64) {
	g.fed.wanted = g.cfg.Feed != nil && g.ledTerm.Load() == term && g.cfg.Feed.Wanted()
}

// feed passes on the changes of the entry that was just applied.
func (g *Group) feed() {
	f := &g.fed
	if len(f.keys) > 0 || f.all {
		g.cfg.Feed.Changed(f.keys, f.all)
	}
	f.keys, f.all = nil, false
}
