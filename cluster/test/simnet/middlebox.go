package simnet

import "math/rand/v2"

// mtu is the largest write or packet that passes a link after [Network.DropLarge].
const mtu = 1400

// DropLarge makes one direction between two hosts or regions drop large packets, as a wrong MTU does. A stream hangs
// from its first large write until the link is healed.
func (n *Network) DropLarge(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forLinks(from, to, func(l link) { n.narrow[l] = true })
}

// HangStreams makes each stream between two hosts or regions hang in both directions with probability one half, as if
// one of two equal-cost paths had failed. Dials and packets are not affected. Heal ends it.
func (n *Network) HangStreams(a, b string, rng *rand.Rand) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forLinks(a, b, func(l link) { n.multipath[l], n.multipath[link{from: l.to, to: l.from}] = rng, rng })
	for _, c := range n.between(a, b) {
		n.choosePath(c)
	}
	n.holdCut()
}

// choosePath decides whether a stream hangs.
func (n *Network) choosePath(c *conn) {
	rng := n.multipath[c.link()]
	c.badPath = rng != nil && rng.IntN(2) == 0
	c.peer.badPath = c.badPath
}

// Refuse blocks both directions between a and b, as a firewall that rejects packets does: streams are reset, dials
// fail with ECONNREFUSED, and packets are dropped. Heal ends it.
func (n *Network) Refuse(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forLinks(a, b, func(l link) { n.refused[l], n.refused[link{from: l.to, to: l.from}] = true, true })
	for _, c := range n.between(a, b) {
		c.resetLocked()
	}
	n.change()
}

// BlockDials drops the streams that one host or region dials to another, new and open ones, as a firewall rule for the
// destination port does. Packets, and the streams dialled in the other direction, pass. Heal ends it.
func (n *Network) BlockDials(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forLinks(from, to, func(l link) { n.blocked[l] = true })
	n.holdCut()
}

// dropsDial reports whether a dial from a to b gets no answer.
func (n *Network) dropsDial(a, b *Host) bool {
	return n.isCut(a, b) || n.isCut(b, a) || n.blocked[link{from: a.name, to: b.name}]
}

// forLinks calls f for each link from one host or region to another.
func (n *Network) forLinks(from, to string, f func(link)) {
	for _, a := range n.members(from) {
		for _, b := range n.members(to) {
			if a != b {
				f(link{from: a.name, to: b.name})
			}
		}
	}
}

// rejects reports whether a firewall refuses what a sends to b.
func (n *Network) rejects(a, b *Host) bool { return n.refused[link{from: a.name, to: b.name}] }

// tooLarge reports whether the direction from a to b drops a write or packet of the given size.
func (n *Network) tooLarge(a, b *Host, size int) bool {
	return size > mtu && n.narrow[link{from: a.name, to: b.name}]
}
