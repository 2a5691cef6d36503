package simnet

import "slices"

// faultID identifies one injection of a fault.
type faultID int

// faultSet holds the faults of one kind on each link. They can overlap, and a link is faulty until all have ended.
type faultSet map[link][]faultID

func (s faultSet) has(l link) bool { return len(s[l]) > 0 }

// inject adds a fault to some links. The caller holds n.mu, and must not when it calls undo.
func (n *Network) inject(set faultSet, links []link) (undo func()) {
	n.lastFault++
	id := n.lastFault
	for _, l := range links {
		set[l] = append(set[l], id)
	}
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, l := range links {
			set[l] = slices.DeleteFunc(set[l], func(other faultID) bool { return other == id })
		}
		n.holdCut()
	}
}

// Cut partitions a from b in both directions. Each is a host, or a region that stands for all its hosts.
// Neither end is notified: stream data is held until the link heals, packets are dropped, and dials block until their
// context is done.
func (n *Network) Cut(a, b string) (undo func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	defer n.holdCut()
	return n.inject(n.cut, n.bothWays(a, b))
}

// CutOneWay cuts only one direction. Dials block either way, because a handshake needs both.
func (n *Network) CutOneWay(from, to string) (undo func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	defer n.holdCut()
	return n.inject(n.cut, n.oneWay(from, to))
}

// Isolate partitions a host, or the hosts of a region, from all others.
func (n *Network) Isolate(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	inside := n.members(name)
	for _, in := range inside {
		for _, out := range n.hosts {
			if !slices.Contains(inside, out) {
				n.inject(n.cut, []link{{in.name, out.name}, {out.name, in.name}})
			}
		}
	}
	n.holdCut()
}

// Heal ends all faults between a and b, whereas a fault's undo function ends only that fault. Held data arrives after
// the link's latency.
func (n *Network) Heal(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.bothWays(a, b) {
		delete(n.cut, l)
		delete(n.narrow, l)
		delete(n.refused, l)
		delete(n.blocked, l)
		delete(n.multipath, l)
	}
	n.holdCut()
}

// HealAll heals all links.
func (n *Network) HealAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	clear(n.narrow)
	clear(n.refused)
	clear(n.blocked)
	clear(n.multipath)
	n.holdCut()
}

// isCut reports whether the direction from a to b is cut.
func (n *Network) isCut(a, b *Host) bool { return n.cut.has(link{from: a.name, to: b.name}) }

// oneWay returns the links from one host or region to another.
func (n *Network) oneWay(from, to string) []link {
	var links []link
	for _, a := range n.members(from) {
		for _, b := range n.members(to) {
			if a != b {
				links = append(links, link{from: a.name, to: b.name})
			}
		}
	}
	return links
}

func (n *Network) bothWays(a, b string) []link { return append(n.oneWay(a, b), n.oneWay(b, a)...) }
