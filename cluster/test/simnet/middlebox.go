package simnet

import "math/rand/v2"

// mtu is the largest write or packet that passes a link after [Network.DropLarge].
const mtu = 1400

// DropLarge makes one direction between two hosts or regions drop large packets, as a wrong MTU does. A stream hangs
// from its first large write until the link is healed.
func (n *Network) DropLarge(from, to string) (undo func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.inject(n.narrow, n.oneWay(from, to))
}

// HangStreams makes each stream between two hosts or regions hang in both directions with probability one half, as if
// one of two equal-cost paths had failed. Dials and packets are not affected. Heal ends it.
func (n *Network) HangStreams(a, b string, rng *rand.Rand) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.bothWays(a, b) {
		n.multipath[l] = rng
	}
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
// fail with ECONNREFUSED, and packets are dropped.
func (n *Network) Refuse(a, b string) (undo func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	undo = n.inject(n.refused, n.bothWays(a, b))
	for _, c := range n.between(a, b) {
		c.resetLocked()
	}
	n.change()
	return undo
}

// BlockDials drops the streams that one host or region dials to another, new and open ones, as a firewall rule for the
// destination port does. Packets, and the streams dialled in the other direction, pass.
func (n *Network) BlockDials(from, to string) (undo func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	defer n.holdCut()
	return n.inject(n.blocked, n.oneWay(from, to))
}

// dropsDial reports whether a dial from a to b gets no answer.
func (n *Network) dropsDial(a, b *Host) bool {
	return n.isCut(a, b) || n.isCut(b, a) || n.blocked.has(link{from: a.name, to: b.name})
}

// rejects reports whether a firewall refuses what a sends to b.
func (n *Network) rejects(a, b *Host) bool { return n.refused.has(link{from: a.name, to: b.name}) }

// tooLarge reports whether the direction from a to b drops a write or packet of the given size.
func (n *Network) tooLarge(a, b *Host, size int) bool {
	return size > mtu && n.narrow.has(link{from: a.name, to: b.name})
}
